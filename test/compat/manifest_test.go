package compat

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// scan returns the manifest of the tree at root: one line for each name, with the inode's number,
// attributes, extended attributes (ACLs included) and content hash or link target.
func scan(t *testing.T, root string) []string {
	t.Helper()
	var lines []string
	must(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		must(t, err)
		var st unix.Stat_t
		must(t, unix.Lstat(path, &st))
		line := fmt.Sprintf("%+q ino=%d mode=%o nlink=%d owner=%d:%d rdev=%d size=%d blocks=%d",
			"."+strings.TrimPrefix(path, root), st.Ino, st.Mode, st.Nlink, st.Uid, st.Gid,
			st.Rdev, st.Size, st.Blocks)
		line += fmt.Sprintf(" atime=%d mtime=%d ctime=%d", st.Atim.Nano(), st.Mtim.Nano(), st.Ctim.Nano())
		switch d.Type() {
		case 0:
			data, err := os.ReadFile(path)
			must(t, err)
			line += fmt.Sprintf(" sha256=%x", sha256.Sum256(data))
		case fs.ModeSymlink:
			target, err := os.Readlink(path)
			must(t, err)
			line += fmt.Sprintf(" target=%+q", target)
		}
		lines = append(lines, line+formatXattrs(t, path))
		return nil
	}))
	return lines
}

func formatXattrs(t *testing.T, path string) string {
	t.Helper()
	buf := make([]byte, 64<<10)
	n, err := unix.Llistxattr(path, buf)
	must(t, err)
	names := strings.FieldsFunc(string(buf[:n]), func(r rune) bool { return r == 0 })
	slices.Sort(names)
	var text string
	for _, name := range names {
		n, err := unix.Lgetxattr(path, name, buf)
		must(t, err)
		text += fmt.Sprintf(" %+q=%x", name, buf[:n])
	}
	return text
}

// checkManifest fails the test unless the tree at root has exactly the given manifest.
func checkManifest(t *testing.T, root string, want []string) {
	t.Helper()
	got := scan(t, root)
	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("missing:    %s", line)
		}
	}
	for _, line := range got {
		if !slices.Contains(want, line) {
			t.Errorf("unexpected: %s", line)
		}
	}
}
