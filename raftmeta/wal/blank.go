package wal

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/hostfs"
)

// IsBlank reports whether the closed log in dir has never recorded a term, a vote or an entry. A
// missing log is blank, and a damaged one is not. IsBlank needs no master key, and changes nothing.
func IsBlank(dir string) (bool, error) {
	names, err := hostfs.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, cfs.E("read raft log "+dir, cfs.KindOf(err), err)
	}
	for _, name := range names {
		seq, ok := parseSegName(name.Name())
		if !ok {
			continue
		}
		if seq != 1 {
			return false, nil
		}
		path := filepath.Join(dir, name.Name())
		segment, err := hostfs.ReadFile(path)
		if err != nil {
			return false, cfs.E("read raft log "+path, cfs.KindOf(err), err)
		}
		if !isBlankSegment(path, segment) {
			return false, nil
		}
	}
	return true, nil
}

func isBlankSegment(path string, segment []byte) bool {
	p, _, _, err := decodeSegHeader(path, segment)
	if err != nil {
		return false
	}
	for off := segHeaderBytes; ; {
		rec, ok := p.decode(segment, off)
		if !ok {
			return allZero(segment[off:]) // Other bytes may be a damaged vote.
		}
		switch rec.kind {
		case recMark:
		case recHardState:
			if hs, err := decodeHardState(rec.body); err != nil || hs.GetTerm() != 0 || hs.GetVote() != 0 {
				return false
			}
		default:
			return false
		}
		off = rec.next
	}
}
