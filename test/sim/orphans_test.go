package sim

import (
	"bytes"
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestUnlinkedFileStaysCoherent(t *testing.T) {
	const recordBytes = 100
	simulate(t, threeServers(), func(r *run) {
		ctx := within(callTimeout)
		mounts := []*mount{r.sites[0].newMount(), r.sites[0].newMount()}
		var files []openFile
		for _, m := range mounts {
			f, err := m.OpenAt(ctx, root, cfs.RootIno, "scratch", os.O_RDWR|os.O_CREATE)
			r.must(err)
			files = append(files, f)
		}
		r.must(mounts[0].Unlink(ctx, root, cfs.RootIno, "scratch"))
		var end uint64
		for step := range 10 {
			reader := step % 2
			// The reader's attributes must come from its own commit, and not from a query.
			for _, rank := range []int{reader, 1 - reader, reader, 1 - reader} {
				r.must(errorOf(files[rank].WriteAt(ctx, content(1, end, recordBytes), end)))
				r.must(files[rank].Sync(ctx))
				end += recordBytes
			}
			got, last := make([]byte, recordBytes), end-recordBytes
			r.must(errorOf(files[reader].ReadAt(ctx, got, last)))
			if !bytes.Equal(got, content(1, last, recordBytes)) {
				r.violated("step %d: a mount has missed the other's synced record", step)
			}
		}
		for _, f := range files {
			r.must(f.Close(ctx))
		}
	})
}
