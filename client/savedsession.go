package client

import (
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/locks"
)

const (
	// savedSessionVersion changes if an older reader would misread the state. Added fields do not
	// change it.
	savedSessionVersion = 1
	// maxSavedSessionBytes allows for about 2,000,000 open files.
	maxSavedSessionBytes = 1 << 30
	// maxSavedCounter leaves room to skip counters without an overflow.
	maxSavedCounter = 1 << 62
)

// savedSession is the result of Suspend, encoded as JSON. A newer release reads it, so the field
// names must not change.
type savedSession struct {
	Version  int
	Cluster  string
	Identity [16]byte
	BootNS   int64 // CLOCK_BOOTTIME

	Session               cfs.SessionID
	ReplacedNS            int64
	NextSeq, NextStripe   uint64
	SpaceUsed, SpaceLimit uint64
	Inos                  [][2]cfs.Ino // unused inode numbers, as [first, end)

	Inodes         []savedInode
	Locks          []locks.Saved
	Unreleased     []cfs.Ino
	LostNames      map[cfs.Ino]savedError
	OtherLostNames savedError
	Content        []CachedContent `json:",omitempty"`
}

// savedInode is an inode that is open or has an unreported error.
type savedInode struct {
	Ino                                             cfs.Ino
	Attr                                            cfs.Attr
	Open, Written, Registered, Shared, Orphan, Gone bool `json:",omitzero"`

	Failures      uint64        `json:",omitzero"`
	Reported      bool          `json:",omitzero"`
	Failure, Lost savedError    `json:",omitzero"`
	LocksLostIn   cfs.SessionID `json:",omitzero"`
	LocksLostNS   int64         `json:",omitzero"`
}

// savedError is an error and its time. The zero value is no error.
type savedError struct {
	Kind uint32
	Text string
	AtNS int64
}

func saveLoss(l loss) savedError {
	if l.err == nil {
		return savedError{}
	}
	return savedError{uint32(cfs.KindOf(l.err)), l.err.Error(), unixNS(l.at)}
}

func (e savedError) loss() loss {
	if e == (savedError{}) {
		return loss{}
	}
	return loss{fromUnixNS(e.AtNS), cfs.E("", cfs.Kind(e.Kind), errors.New(e.Text))}
}

// unixNS returns 0 for the zero time.
func unixNS(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixNano()
}

func fromUnixNS(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}

func accessMode(writes bool) int {
	if writes {
		return os.O_RDWR
	}
	return os.O_RDONLY
}

func (st *savedSession) encode() ([]byte, error) { return json.Marshal(st) }

func decodeSavedSession(b []byte) (*savedSession, error) {
	const op = "decode the suspended session"
	if len(b) > maxSavedSessionBytes {
		return nil, cfs.Errorf(op, cfs.Invalid, "%d bytes exceed the limit of %d", len(b), maxSavedSessionBytes)
	}
	st := &savedSession{}
	err := json.Unmarshal(b, st) // It decodes the version even if another field has the wrong type.
	switch {
	case st.Version > savedSessionVersion:
		return nil, cfs.Errorf(op, cfs.Unsupported, "format version %d is newer than this release, which supports %d", st.Version, savedSessionVersion)
	case err != nil:
		return nil, cfs.E(op, cfs.Invalid, err)
	case st.Version != savedSessionVersion || st.Session == 0 || st.BootNS < 0:
		return nil, cfs.Errorf(op, cfs.Invalid, "the version, the session or the time is missing")
	case min(st.NextSeq, st.NextStripe) == 0 || max(st.NextSeq, st.NextStripe) > maxSavedCounter:
		return nil, cfs.Errorf(op, cfs.Invalid, "a counter is out of range")
	}
	for _, r := range st.Inos {
		if r[0] == 0 || r[0] >= r[1] {
			return nil, cfs.Errorf(op, cfs.Invalid, "invalid range of inode numbers [%d, %d)", uint64(r[0]), uint64(r[1]))
		}
	}
	return st, nil
}
