package sim

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/sim/simkernel"
)

const xattrName = "user.test"

// tree maps each path to a description of its inode and content.
type tree map[string]string

func (m *mount) readTree(ctx context.Context, path string) (tree, error) {
	// Delays would stretch the walk to minutes, and an idle cluster costs CPU time too.
	ctx = simkernel.Undelayed(ctx)
	top, err := m.resolve(ctx, path)
	if err != nil {
		return nil, err
	}
	t := tree{}
	return t, t.read(ctx, m, top.Ino, "")
}

func (t tree) read(ctx context.Context, m *mount, dir cfs.Ino, path string) error {
	names, err := m.list(ctx, dir)
	for _, name := range names {
		if err := t.readEntry(ctx, m, entry{dir, name}, path+"/"+name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return err
}

func (t tree) readEntry(ctx context.Context, m *mount, e entry, path string) error {
	a, err := m.Lookup(ctx, root, e.dir, e.name)
	if err != nil {
		return err
	}
	xattr, err := m.GetXattr(ctx, root, a.Ino, xattrName)
	if err != nil && cfs.KindOf(err) != cfs.NoAttr {
		return err
	}
	t[path] = fmt.Sprintf("inode %d, mode %o, %d links, owner %d, xattr %x", a.Ino, a.Mode, a.Nlink, a.UID, xattr)
	if a.IsDir() {
		return t.read(ctx, m, a.Ino, path)
	}
	if !a.IsRegular() {
		return nil
	}
	data, err := m.readFile(ctx, e.dir, e.name)
	t[path] += fmt.Sprintf(", mtime %d, %d bytes, CRC %08x", a.MtimeNS, a.Size, crc32.ChecksumIEEE(data))
	return err
}

// diff returns a line for each path that differs.
func (t tree) diff(other tree) (lines string) {
	both := maps.Clone(t)
	maps.Copy(both, other)
	for _, path := range names(both) {
		if t[path] != other[path] {
			lines += fmt.Sprintf("\n%s: %q and %q", path, t[path], other[path])
		}
	}
	return lines
}

// withoutInodes makes a tree comparable with its snapshot, which has other inode numbers.
func (t tree) withoutInodes() tree {
	stripped := tree{}
	for path, text := range t {
		_, stripped[path], _ = strings.Cut(text, ", ")
	}
	return stripped
}

func (s *site) treeAt(path string) tree {
	s.t.Helper()
	t, err := s.steady[2].readTree(within(settleTimeout), path)
	s.must(err)
	return t
}

func (s *site) wantTree(when string, want tree) {
	s.t.Helper()
	if diff := want.diff(s.treeAt("/")); diff != "" {
		s.violated("site %s has the wrong tree %s; wanted and found:%s", s.name, when, diff)
	}
}
