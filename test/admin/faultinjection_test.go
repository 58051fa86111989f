package admin

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestFaultInjectionIsReported(t *testing.T) {
	const warning = "fault injection is enabled"
	for _, enabled := range []bool{true, false} {
		t.Run(fmt.Sprint(enabled), func(t *testing.T) {
			c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Faults = 1, enabled })
			log, err := os.ReadFile(c.LogPath(1))
			if err != nil {
				t.Fatal(err)
			}
			var status struct{ Health struct{ Warnings []string } }
			if err := json.Unmarshal([]byte(harness.Admin(t, c, "status", "--json")), &status); err != nil {
				t.Fatal(err)
			}
			for name, text := range map[string]string{
				"log":           string(log),
				"status":        harness.Admin(t, c, "status"),
				"JSON warnings": fmt.Sprint(status.Health.Warnings),
			} {
				if strings.Contains(text, warning) != enabled {
					t.Errorf("%s: want %q only if enabled, got:\n%s", name, warning, text)
				}
			}
		})
	}
}
