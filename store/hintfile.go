package store

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
	"github.com/claudefs/claudefs/nvme"
)

const (
	// positionSaveInterval bounds the scrubbing or scanning that a crash causes to be repeated.
	positionSaveInterval = 30 * time.Second
	// maxHintBytes bounds what is read of a hintFile. The largest holds maxWriteRuns.
	maxHintBytes = 256 << 10
)

// hintFile is the path of a small file with the progress of work on a device. If the file is
// missing or damaged, the work starts over. An empty path stores nothing.
type hintFile string

func (s *Store) hintFile(log *nvme.Log, suffix string) hintFile {
	if s.cfg.ScrubDir == "" {
		return ""
	}
	return hintFile(filepath.Join(s.cfg.ScrubDir, log.Superblock().UUID.String()+suffix))
}

// read returns the content. found is true unless the file is known not to exist.
func (h hintFile) read() (content []byte, found bool, err error) {
	if h == "" {
		return nil, false, nil
	}
	f, err := hostfs.Open(string(h))
	if err != nil {
		return nil, !errors.Is(err, fs.ErrNotExist), err
	}
	defer f.Close()
	content, err = io.ReadAll(io.LimitReader(f, maxHintBytes))
	return content, true, err
}

// write replaces the content, or removes the file if that is nil.
func (h hintFile) write(content []byte) error {
	if h == "" {
		return nil
	}
	if content == nil {
		if err := hostfs.Remove(string(h)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	if err := hostfs.Mkdir(filepath.Dir(string(h)), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.Replace(string(h), content)
}
