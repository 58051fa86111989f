package dirtree

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestDeepChain(t *testing.T) {
	const depth = 100_000
	name := strings.Repeat("d", 255)
	dirs := []Dir{{Ino: 1}}
	for ino := uint64(2); ino <= depth; ino++ {
		dirs = append(dirs, Dir{Ino: ino, Parent: ino - 1, Name: name})
	}
	dirs = append(dirs, Dir{Ino: depth + 1, Parent: depth, Name: "last"})
	tree := New(dirs, cfs.Cred{}, []uint64{2})
	var last *Node
	for n := range tree.Walk(tree.Root()) {
		if last = n; n.Depth == 32 && n.Path() != strings.Repeat("/"+name, 32) {
			t.Errorf("a path of %d bytes is abbreviated", MaxPathBytes)
		}
	}
	want := strings.Repeat("/"+name, 31) + "/.../last/f"
	if got := last.Join("f"); got != want || last.Depth != depth || last.Volume.Ino != 2 {
		t.Errorf("got depth %d, volume %d and a path of %d bytes that ends in %q", last.Depth, last.Volume.Ino, len(got), got[len(got)-20:])
	}
}

func TestNoRoot(t *testing.T) {
	tree := New([]Dir{{Ino: 2, Parent: 2}}, cfs.Cred{}, nil)
	for n := range tree.Walk(tree.Root()) {
		t.Errorf("the walk yields inode %d", n.Ino)
	}
	if _, err := tree.Resolve("/a"); cfs.KindOf(err) != cfs.NotFound {
		t.Errorf("got %v, want NotFound", err)
	}
}

func TestUnknownNames(t *testing.T) {
	const user = 1000
	tree := New([]Dir{
		{Ino: 1, Mode: 0o755},
		{Ino: 2, Parent: 1, Name: "home", Mode: 0o711},
		{Ino: 3, Parent: 2, Name: "team", Mode: 0o755},
		{Ino: 4, Parent: 3, Name: "own", UID: user, Mode: 0o700},
	}, cfs.Cred{UID: user, GID: user}, nil)
	wantListable := func(want string) {
		t.Helper()
		var paths []string
		for n := range tree.Walk(tree.Root()) {
			if n.Listable {
				paths = append(paths, n.Path())
			}
		}
		if got := strings.Join(paths, " "); got != want {
			t.Errorf("the listable directories are %q, want %q", got, want)
		}
	}
	wantListable("/ /home/.../own")
	if _, err := tree.Resolve("/home/team"); err != nil {
		t.Fatal(err)
	}
	wantListable("/ /home/team /home/team/own")
}
