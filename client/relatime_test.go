package client_test

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A second read leaves the access time of the first, also while that waits for its commit.
func TestSecondReadKeepsTheAccessTime(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl := newCluster(t, sixDevices)
		c := cl.mount(t)
		ino := put(t, c, "f", []byte("old"))
		read := func(want string) (atimeNS int64) {
			t.Helper()
			time.Sleep(time.Second)
			check(t, c, "f", []byte(want))
			a, err := c.GetAttr(t.Context(), ino)
			must(t, err)
			if a.AtimeNS <= a.MtimeNS {
				t.Errorf("the read of %q has not set the access time: %+v", want, a)
			}
			return a.AtimeNS
		}
		first := read("old")
		if second := read("old"); second != first {
			t.Errorf("the second read moved the access time by %v", time.Duration(second-first))
		}

		time.Sleep(time.Second)
		f := open(t, c, "f", unix.O_WRONLY)
		_, err := f.Write(t.Context(), []byte("new"), 0)
		must(t, err)
		must(t, f.Close(t.Context()))
		afterWrite := read("new")
		read("new")
		must(t, c.Close(t.Context()))
		stored, err := cl.mount(t).GetAttr(t.Context(), ino)
		must(t, err)
		if stored.AtimeNS != afterWrite {
			t.Errorf("the stored access time is %v after the one that was shown", time.Duration(stored.AtimeNS-afterWrite))
		}
	})
}
