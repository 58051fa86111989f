package fuse

import (
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestPagesAcrossRecalls(t *testing.T) {
	first, sameGen, changed := fileVersion{1, 1}, fileVersion{1, 2}, fileVersion{2, 1}
	for name, tc := range map[string]struct {
		flags        uint32
		now          fileVersion
		leased, want bool
	}{
		"access time":      {syscall.O_RDONLY, sameGen, true, true},
		"change":           {syscall.O_RDONLY, changed, true, false},
		"change in flight": {syscall.O_RDONLY, sameGen, false, false},
		"failed commit":    {syscall.O_WRONLY, sameGen, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			c, h := newPageCache(), &openFile{ino: 7, flags: tc.flags}
			c.countHandle(h.ino, 1)
			for range 2 {
				if c.validate(h, first, true) {
					t.Error("an open keeps pages that the kernel may not have dropped yet")
				}
			}
			c.confirm(h.ino, first)
			if c.deferRecall(h.ino) {
				t.Error("an open file keeps its pages")
			}
			c.countHandle(h.ino, -1)
			if !c.deferRecall(h.ino) {
				t.Error("a closed file loses its pages")
			}
			if got := c.validate(&openFile{ino: h.ino}, tc.now, tc.leased); got != tc.want {
				t.Errorf("the next open keeps the pages: %v, want %v", got, tc.want)
			}
		})
	}
}

func TestPagesOfManyFilesAreKept(t *testing.T) {
	c, v := newPageCache(), fileVersion{1, 1}
	for epoch := range 2 {
		for ino := range cfs.Ino(100_000) {
			if kept := c.validate(&openFile{ino: ino}, v, true); kept != (epoch == 1) {
				t.Fatalf("epoch %d keeps the pages of file %d: %v", epoch, ino, kept)
			}
			c.confirm(ino, v)
		}
	}
}
