package filebackup

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/claudefs/claudefs/cmd/cfs/internal/dirsettings"
	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
)

// restic's listing shows each byte that is not UTF-8 as U+FFFD, so many names in a legacy encoding
// look alike there. Its mount has the original bytes.

// copyKey is what the listing and the mount both show of a file.
type copyKey struct {
	listedPath       string // in the mounted repository, in the form that restic.JSONName returns
	uid              uint32
	size             uint64
	mtimeNS, ctimeNS int64
}

func (f *lostFile) copyKey() copyKey {
	c := f.copy
	return copyKey{f.backup.ID + c.Path, c.UID, c.Size, c.Mtime.UnixNano(), c.Ctime.UnixNano()}
}

func keyOf(name string, info fs.FileInfo) copyKey {
	st := info.Sys().(*syscall.Stat_t)
	return copyKey{restic.JSONName(name), st.Uid, uint64(st.Size), st.Mtim.Nano(), st.Ctim.Nano()}
}

// locator finds the exact paths of listed files in one walk.
type locator struct {
	repository *os.Root
	warn       func(string)
	wanted     map[string]bool // the inexact paths, and their ancestors
	found      map[copyKey][]string
	exact      map[string]copyKey // the inverse of found
}

// locateCopies sets the copyPath of each file.
func locateCopies(ctx context.Context, repository *os.Root, files []*lostFile, warn func(string)) {
	l := &locator{repository, warn, map[string]bool{}, map[copyKey][]string{}, map[string]copyKey{}}
	var inexact []*lostFile
	for _, f := range files {
		name := f.copyKey().listedPath
		if !strings.Contains(name, "\uFFFD") {
			f.copyPath = name
			continue
		}
		inexact = append(inexact, f)
		for ; !l.wanted[name]; name = path.Dir(name) {
			l.wanted[name] = true
		}
	}
	if len(inexact) > 0 {
		l.walk(ctx, ".")
	}
	for _, f := range inexact {
		f.copyPath = l.choose(f)
	}
}

// walk records the wanted files below a directory. An error only leaves some of them unfound.
func (l *locator) walk(ctx context.Context, dir string) {
	entries, err := readNames(l.repository, dir)
	if err != nil {
		l.warn(fmt.Sprintf("cannot list %q in the repository: %v", dir, err))
	}
	for _, entry := range entries {
		name := path.Join(dir, entry)
		if ctx.Err() != nil || !l.wanted[restic.JSONName(name)] {
			continue
		}
		switch info, err := lstat(l.repository, name); {
		case err != nil:
			l.warn(fmt.Sprintf("cannot examine %q in the repository: %v", name, err))
		case info.IsDir():
			l.walk(ctx, name)
		case info.Mode().IsRegular():
			key := keyOf(name, info)
			l.found[key], l.exact[name] = append(l.found[key], name), key
		}
	}
}

// choose returns the exact path of a file's copy, or "" if it might be that of another file.
func (l *locator) choose(f *lostFile) string {
	key := f.copyKey()
	candidates := l.found[key]
	if f.sameInode && len(candidates) == 1 {
		return candidates[0]
	}
	// Only the present names can decide, and a later ctime means that they may have been exchanged.
	if f.sameInode && f.Attr.CtimeNS != key.ctimeNS {
		return ""
	}
	for _, live := range f.Paths {
		if rel, ok := dirsettings.Relative(f.backup.Path, live); ok {
			if name := f.backup.ID + dirsettings.Resolve("/"+filesName, rel); l.exact[name] == key {
				return name
			}
		}
	}
	return ""
}

// readNames returns the sorted names in a directory. Unlike fs.ReadDir, it accepts any bytes.
func readNames(root *os.Root, dir string) ([]string, error) {
	f, err := root.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	slices.Sort(names)
	return names, err
}
