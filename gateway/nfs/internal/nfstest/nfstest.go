package nfstest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// Key authenticates file handles.
const Key = "0123456789abcdef"

// NewDir creates a world-writable directory, and returns its name after a slash and its inode.
func NewDir(t testing.TB, c *client.Client, parent cfs.Ino) (string, cfs.Ino) {
	t.Helper()
	name := fmt.Sprintf("test-%x", rand.Uint64())
	a, err := c.Create(t.Context(), cfs.Cred{Enforce: true}, parent, name, cfs.ModeDir|0o777, 0, "", true)
	if err != nil {
		t.Fatal(err)
	}
	return "/" + name, a.Ino
}

// Metric returns the sum of a metric's series that have all the given label values.
func Metric(t testing.TB, g prometheus.Gatherer, name string, labels ...string) (sum float64) {
	t.Helper()
	families, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.Metric {
			matches := 0
			for _, l := range m.Label {
				if slices.Contains(labels, l.GetValue()) {
					matches++
				}
			}
			if family.GetName() == name && matches == len(labels) {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return sum
}
