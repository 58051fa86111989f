package nfsstat

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/export"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
)

// An application must not see a transient failure of the cluster as EIO.
func TestOf(t *testing.T) {
	removedDir := cfs.E("lookup", cfs.NotFound, cfs.Stale)
	for want, causes := range map[Status][]error{
		OK:         {nil},
		ErrDelay:   {cfs.Unavailable, cfs.NoSession, cfs.Conflict, context.Canceled, rpc.ErrBusy},
		ErrStale:   {removedDir, export.ErrNotExported},
		ErrNotSync: {fmt.Errorf("wrapped: %w", ErrNotSync)},
		ErrIO:      {cfs.Corrupt, errors.New("unknown")},
	} {
		for _, err := range causes {
			if got := Of(err); got != want {
				t.Errorf("Of(%v) = %v, want %v", err, got, want)
			}
		}
	}
}
