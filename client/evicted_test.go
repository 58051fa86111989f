package client_test

import (
	"os"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
)

// A response can predate the commit of the client's own write and arrive after the inode has left
// the table. The result must still include the write, which returned before the call began.
func TestLateResponseIncludesOwnWrite(t *testing.T) {
	for kind, call := range map[cfs.QueryKind]func(*testing.T, *client.Client, cfs.Ino) (cfs.Attr, error){
		cfs.QueryGetAttr: func(t *testing.T, c *client.Client, i cfs.Ino) (cfs.Attr, error) { return c.GetAttr(t.Context(), i) },
		cfs.QueryLookup: func(t *testing.T, c *client.Client, _ cfs.Ino) (cfs.Attr, error) {
			return c.Lookup(t.Context(), cfs.RootIno, "f")
		},
	} {
		runInBubble(t, kind.String(), func(t *testing.T) {
			cl := newCluster(t, oneDevice)
			ino := cl.existing(t, "f", cfs.ModeRegular|0o644)
			c := cl.mount(t, exclusiveLeases)
			f, err := c.Open(t.Context(), ino, os.O_WRONLY)
			must(t, err)
			write(t, f, []byte("hello"), 0)
			client.EvictAttr(c, ino)

			var held atomic.Bool
			answered, release := make(chan struct{}), make(chan struct{})
			cl.afterQuery.set(func(q *cfs.Query) {
				if q.Kind == kind && !held.Swap(true) {
					close(answered)
					<-release
				}
			})
			var got cfs.Attr
			done := make(chan error)
			go func() {
				var err error
				got, err = call(t, c, ino)
				done <- err
			}()
			<-answered
			must(t, f.Close(t.Context()))
			testkit.Eventually(t, "the inode leaves the table", func() bool { return client.TrackedInodes(c) == 0 })
			close(release)
			must(t, <-done)
			if got.Size != 5 {
				t.Errorf("size %d after a write of 5 bytes", got.Size)
			}
		})
	}
}
