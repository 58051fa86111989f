package client_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

func TestEachSessionLossHasItsOwnRecoveryFile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, dir := newCluster(t, oneDevice), t.TempDir()
		c := cl.mount(t, func(cfg *client.Config) { cfg.RecoveryDir = dir })
		f := create(t, c, "f")
		deferred := context.WithValue(t.Context(), client.OriginKey{}, &client.Origin{Opened: time.Unix(0, f.State().OpenedNS), Deferred: true})
		write(t, f, []byte("dirty"), 0)
		for _, page := range []string{"first", "second"} {
			time.Sleep(time.Millisecond)
			cl.expire(c.Session())
			noticeExpiry(t, c)
			before := time.Now()
			time.Sleep(time.Millisecond)
			_, err := f.Write(deferred, []byte(page), 5)
			wantKind(t, err, cfs.NoSession)
			c.SaveRefused(inoOf(f), []byte(page), 5, err)
			wantKind(t, c.WritesLost(inoOf(f), before), cfs.NoSession)
			time.Sleep(time.Second) // The file gets its path.
		}
		paths, err := filepath.Glob(filepath.Join(dir, "*", "f"))
		if err != nil || len(paths) != 2 {
			t.Fatalf("the recovery files are %q (%v), want two", paths, err)
		}
		for i, want := range []string{"dirtyfirst", "\x00\x00\x00\x00\x00second"} {
			got, err := os.ReadFile(paths[i])
			must(t, err)
			same(t, paths[i], got, []byte(want))
		}
		wantKind(t, f.Close(t.Context()), cfs.NoSession)
	})
}
