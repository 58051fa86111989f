package provision

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/cfs-csi/internal/handle"
)

func TestCloneIsRefusedBeforeItCopies(t *testing.T) {
	withSite(t, func(s site) {
		ctx, c, source := s.t.Context(), s.startController(), request("source")
		must(c.Create(ctx, source))
		data := must(c.lookup(ctx, must(c.find(ctx, source.Volume)).dir, handle.DataDir))
		for i := range 10 {
			must(c.ensureDir(ctx, data, fmt.Sprint(i)))
		}
		snapshot := must(c.CreateSnapshot(ctx, handle.Snapshot{Volume: source.Volume, Name: "s"}))
		used := must(s.Admin.Volume(ctx, classPath)).UsedInodes
		for i, from := range []handle.Snapshot{{Volume: source.Volume}, snapshot.ID} {
			clone := request(fmt.Sprint("clone", i))
			clone.Source = from
			must(s.Admin.SetQuota(ctx, classPath, cfs.Quota{Inodes: used + 11}))
			if _, err := c.Create(ctx, clone); !errors.Is(err, cfs.QuotaExceeded) || !strings.Contains(err.Error(), "need 12 inodes") {
				s.t.Errorf("a clone of %s that does not fit: %v", clone.sourceID(), err)
			}
			used += 12
			must(s.Admin.SetQuota(ctx, classPath, cfs.Quota{Inodes: used}))
			must(c.Create(ctx, clone))
		}
	})
}
