package client

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// Recovery files leave 1/recoveryFreeParts of their disk free.
	recoveryFreeParts = 20
	rangesSuffix      = ".ranges"
	// numberedPrefix starts the name of a recovery file, or of a directory, whose path is unknown.
	numberedPrefix = "inode-"
)

// recoveryFiles stores lost data on the local disk, in a directory for each incident.
//
// A recovery file has the data at its original offsets. The file of the same name with ".ranges"
// has a line with the offset and length of each saved range. Both are named after the inode number
// at first, because finding the path takes requests.
//
// The kernel forgets the stores to a page once they were refused, and may read the page again. Its
// next write-back then lacks them. So that it does not erase them, the recovery file is first
// renamed to NAME.1, NAME.2 and so on.
type recoveryFiles struct {
	root  string // Config.RecoveryDir
	dir   string // of the current incident, or empty
	paths map[cfs.Ino]string
	saved map[cfs.Ino]*savedRanges
}

// savedRanges describes the current version of a recovery file. Both ranges may include too much,
// which only causes more versions.
type savedRanges struct {
	written byteRange
	reread  byteRange // since it was written
	earlier int       // the number of earlier versions
}

func (r byteRange) overlaps(other byteRange) bool { return r.off < other.end && other.off < r.end }

// hull returns the smallest range that includes r, unless that is empty, and other.
func (r byteRange) hull(other byteRange) byteRange {
	if r.off == r.end {
		return other
	}
	return byteRange{min(r.off, other.off), max(r.end, other.end)}
}

func (r *recoveryFiles) noteRead(i cfs.Ino, read byteRange) {
	if s := r.saved[i]; s != nil && s.written.overlaps(read) {
		s.reread = s.reread.hull(byteRange{max(read.off, s.written.off), min(read.end, s.written.end)})
	}
}

// prepare starts a new version of the recovery file at path, if a write of next could erase stores.
func (r *recoveryFiles) prepare(i cfs.Ino, path string, next byteRange) error {
	s := cmp.Or(r.saved[i], &savedRanges{})
	r.saved[i] = s
	if s.reread.overlaps(next) {
		version := s.earlier + 1
		for !isFree(versionName(path, version)) { // Another lost file may have that name.
			version++
		}
		// The user may have moved the file away.
		if err := moveRecoveryFile(path, versionName(path, version)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		*s = savedRanges{earlier: version}
	}
	s.written = s.written.hull(next)
	return nil
}

func versionName(path string, version int) string { return fmt.Sprint(path, ".", version) }

// isFree reports whether a recovery file can have a path.
func isFree(path string) bool {
	_, err := hostfs.Lstat(path)
	_, rangesErr := hostfs.Lstat(path + rangesSuffix)
	return err != nil && rangesErr != nil
}

// moveRecoveryFile renames a recovery file together with its ranges.
func moveRecoveryFile(from, to string) error {
	if err := hostfs.Rename(from, to); err != nil {
		return err
	}
	if err := hostfs.Rename(from+rangesSuffix, to+rangesSuffix); err != nil && hostfs.Rename(to, from) == nil {
		return err
	}
	return nil
}

// save stores bytes of a file, and returns the path of its recovery file.
func (r *recoveryFiles) save(i cfs.Ino, off uint64, data []byte) (path string, err error) {
	if r.root == "" {
		return "", errors.New("no recovery directory is set")
	}
	if _, err := hostfs.Lstat(r.dir); err != nil {
		if err := hostfs.MkdirAll(r.root, 0o700); err != nil {
			return "", err
		}
		// A new directory is private even if the root is not.
		stamp := filepath.Join(r.root, time.Now().UTC().Format("2006-01-02T150405.000000000Z"))
		dir, err := stamp, hostfs.Mkdir(stamp, 0o700)
		for n := 2; errors.Is(err, fs.ErrExist); n++ { // Several mounts may share the root.
			dir = fmt.Sprint(stamp, "-", n)
			err = hostfs.Mkdir(dir, 0o700)
		}
		if err != nil {
			return "", err
		}
		r.dir, r.paths, r.saved = dir, map[cfs.Ino]string{}, map[cfs.Ino]*savedRanges{}
	}
	if free, total, err := hostfs.Space(r.dir); err != nil || free < total/recoveryFreeParts+uint64(len(data)) {
		return "", cmp.Or(err, fmt.Errorf("the disk of %s is nearly full", r.root))
	}
	path = cmp.Or(r.paths[i], filepath.Join(r.dir, numberedName(i)))
	if err := r.prepare(i, path, byteRange{off, off + uint64(len(data))}); err != nil {
		return "", err
	}
	if err := writeAt(path, int64(off), data); err != nil {
		return "", err
	}
	var end int64
	if info, err := hostfs.Stat(path + rangesSuffix); err == nil {
		end = info.Size()
	}
	return path, writeAt(path+rangesSuffix, end, fmt.Appendln(nil, off, len(data)))
}

func numberedName(i cfs.Ino) string { return fmt.Sprint(numberedPrefix, uint64(i)) }

// place moves a recovery file from its numbered name to the file's path in the cluster, and returns
// where it is then. It stays if that path is taken or too long.
func (r *recoveryFiles) place(i cfs.Ino, savedAs, clusterPath string) string {
	dir, below := filepath.Dir(savedAs), strings.TrimPrefix(clusterPath, "/")
	if dir == r.dir && r.paths[i] != "" {
		return r.paths[i]
	}
	if filepath.Base(savedAs) != numberedName(i) || !filepath.IsLocal(below) || strings.HasPrefix(clusterPath, "/"+numberedPrefix) {
		return savedAs
	}
	to := filepath.Join(dir, below)
	if hostfs.MkdirAll(filepath.Dir(to), 0o700) != nil || !isFree(to) || moveRecoveryFile(savedAs, to) != nil {
		return savedAs
	}
	for version := 1; isFree(versionName(to, version)); version++ {
		if moveRecoveryFile(versionName(savedAs, version), versionName(to, version)) != nil {
			break
		}
	}
	if dir == r.dir {
		r.paths[i] = to
	}
	return to
}

func writeAt(path string, off int64, data []byte) error {
	f, err := hostfs.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, off)
	return errors.Join(err, f.Close())
}

// syncRecoveryFile makes a recovery file and its path below root durable.
func syncRecoveryFile(root, path string) error {
	paths := []string{path + rangesSuffix, filepath.Clean(root)}
	for ; len(path) > len(paths[1]) && path != filepath.Dir(path); path = filepath.Dir(path) {
		paths = append(paths, path)
	}
	for _, path := range paths {
		f, err := hostfs.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}
