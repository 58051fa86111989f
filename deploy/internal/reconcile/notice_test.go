package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func (c *cloud) Notices(context.Context) (ids []string, err error) {
	c.with(func() { ids = c.notices })
	return ids, nil
}

func TestInterruptionNotices(t *testing.T) {
	for name, test := range map[string]struct {
		lost                     string
		noticed, removed, alarms []string
	}{
		"client":       {noticed: []string{"client-fuse"}},
		"one of two":   {noticed: []string{"storage-b-2"}, removed: []string{"remove 2"}},
		"whole site":   {noticed: []string{"storage-b-1", "storage-b-2"}, alarms: []string{"may lose data"}},
		"after a loss": {"storage-a-3", []string{"storage-a-2"}, []string{"remove 3", "remove 2"}, []string{"may lose data"}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *cloud) {
				c.up()
				c.with(func() {
					for _, inst := range c.instances {
						if slices.Contains(test.noticed, inst.Node) {
							c.notices = append(c.notices, inst.ID)
						}
					}
					c.fail = func(event string) error {
						if strings.HasPrefix(event, "install ") {
							return errors.New("a replacement takes longer to boot than a notice lasts")
						}
						for _, site := range c.sites {
							for i, n := range site.Nodes {
								site.Nodes[i].Voter = n.Voter && !strings.Contains(event, fmt.Sprint("voter remove ", n.ID))
							}
						}
						return nil
					}
				})
				c.lose(test.lost)
				s := c.run(20 * time.Second)
				wantOnly(t, s.Warnings, test.noticed...)
				wantOnly(t, s.Alarms, test.alarms...)
				var removed []string
				for _, e := range c.matching("voter ") {
					removed = append(removed, e.text)
				}
				wantOnly(t, removed, test.removed...)
				c.wantEvents("destroy ", 0)
			})
		})
	}
}
