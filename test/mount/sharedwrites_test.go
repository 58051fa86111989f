package mount

import (
	"os"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func TestSharedWrites(t *testing.T) {
	if harness.InIdleChild(t) {
		return
	}
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	a, b := harness.TwoMounts(t, c)
	share := func(t *testing.T, name string, other *cluster.Mount) *harness.SharedFile {
		return harness.OpenShared(t, name, 17_000, [2]*cluster.Mount{a, other}, [2]int{os.O_RDWR, os.O_RDWR})
	}
	t.Run("unprivileged writers keep their leases", func(t *testing.T) {
		f := share(t, "strided", b)
		f.WriteBuffered(0, 1)
		f.Check(0, 1)
	})
	for name, option := range map[string]string{"sync": "-osync", "strict": "--coherence=strict"} {
		t.Run(name, func(t *testing.T) {
			f := share(t, name, harness.Mount(t, c, name, option))
			f.WriteBuffered(0)
			f.WriteImmediate(1)
			f.Check(1, 0)
		})
	}
	t.Run("switch", func(t *testing.T) {
		f := share(t, "switched", b)
		f.WriteBuffered(1)
		harness.WantText(t, harness.Admin(t, c, "shared-writes", "set", "immediate"), "immediate")
		before := f.Commits(1)
		if f.Check(0); f.Commits(1) != before {
			t.Error("a write was still buffered when the command returned")
		}
		f.WriteImmediate(1)
		harness.WantText(t, harness.Admin(t, c, "shared-writes", "set", "buffered"), "buffered")
		f.WriteBuffered(1)
		f.Check(0, 1)
	})
	f := share(t, "taken over", b)
	f.WriteBuffered(0, 1)
	takeOver(t, b)
	f.Check(1, 0)
	f.WriteBuffered(0, 1)
	f.Check(0, 1)
	wantQuietLog(t, b)
}
