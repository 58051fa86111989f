package fuse

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestPagesAcrossRecalls(t *testing.T) {
	first, sameGen, changed := fileVersion{1, 1}, fileVersion{1, 2}, fileVersion{2, 1}
	for name, tc := range map[string]struct {
		now                   fileVersion
		written, leased, want bool
	}{
		"access time":      {sameGen, false, true, true},
		"change":           {changed, false, true, false},
		"change in flight": {sameGen, false, false, false},
		"failed commit":    {sameGen, true, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			c, ino := newPageCache(), cfs.Ino(7)
			c.countHandle(ino, 1)
			for range 2 {
				if c.validate(ino, first, true) {
					t.Error("an open keeps pages that the kernel may not have dropped yet")
				}
			}
			c.confirm(ino, first)
			if tc.written {
				c.noteWrite(ino)
			}
			if c.deferRecall(ino) {
				t.Error("an open file keeps its pages")
			}
			c.countHandle(ino, -1)
			if !c.deferRecall(ino) {
				t.Error("a closed file loses its pages")
			}
			if got := c.validate(ino, tc.now, tc.leased); got != tc.want {
				t.Errorf("the next open keeps the pages: %v, want %v", got, tc.want)
			}
		})
	}
}

func TestPagesOfManyFilesAreKept(t *testing.T) {
	c, v := newPageCache(), fileVersion{1, 1}
	for epoch := range 2 {
		for ino := range cfs.Ino(100_000) {
			if kept := c.validate(ino, v, true); kept != (epoch == 1) {
				t.Fatalf("epoch %d keeps the pages of file %d: %v", epoch, ino, kept)
			}
			c.confirm(ino, v)
		}
	}
}
