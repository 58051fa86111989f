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
type recoveryFiles struct {
	root  string // Config.RecoveryDir
	dir   string // of the current incident, or empty
	paths map[cfs.Ino]string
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
		r.dir, r.paths = dir, map[cfs.Ino]string{}
	}
	if free, total, err := hostfs.Space(r.dir); err != nil || free < total/recoveryFreeParts+uint64(len(data)) {
		return "", cmp.Or(err, fmt.Errorf("the disk of %s is nearly full", r.root))
	}
	path = cmp.Or(r.paths[i], filepath.Join(r.dir, numberedName(i)))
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
	free := func(path string) bool {
		_, err := hostfs.Lstat(path)
		return errors.Is(err, fs.ErrNotExist)
	}
	if hostfs.MkdirAll(filepath.Dir(to), 0o700) != nil || !free(to) || !free(to+rangesSuffix) || hostfs.Rename(savedAs, to) != nil {
		return savedAs
	}
	if hostfs.Rename(savedAs+rangesSuffix, to+rangesSuffix) != nil && hostfs.Rename(to, savedAs) == nil {
		return savedAs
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
