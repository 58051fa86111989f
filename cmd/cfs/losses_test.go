package main

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/claudefs/claudefs/internal/mountinfo"
)

func TestLostPathsAreLocalAndPrintable(t *testing.T) {
	bound := mountinfo.Mount{Point: "/data", Root: "/team/a"}
	for p, want := range map[string]string{"/team/a": "/data", "/team/a/f": "/data/f", "/team/ab": "team/ab", "inode-7/f": "inode-7/f"} {
		if got := localPath(bound, p); got != want {
			t.Errorf("%q is shown as %q, want %q", p, got, want)
		}
	}
	var out strings.Builder
	l := mountLosses{Mount: "/mnt", LostFiles: []lostFile{{Path: "/mnt/a\x1b[2J\nb", RecoveryFile: "/saved/\xff"}}}
	err := l.print(&out)
	isPrintable := utf8.ValidString(out.String()) && !strings.Contains(out.String(), "\x1b")
	if err != nil || !isPrintable || strings.Count(out.String(), "\n") != 3 {
		t.Errorf("printed %q: %v", out.String(), err)
	}
}
