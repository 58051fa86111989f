package client

import (
	"encoding/json"
	"errors"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/locks"
	"github.com/claudefs/claudefs/internal/loss"
)

const (
	// savedSessionVersion changes if an older reader would misread the state. Added fields do not
	// change it.
	savedSessionVersion = 1
	// pooledSessionVersion is that of a state with pooled locks, which releases up to 0.5.0 must
	// refuse.
	pooledSessionVersion = 2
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

	Inodes     []savedInode
	Locks      []locks.Saved
	Unreleased []cfs.Ino
	Content    []CachedContent `json:",omitempty"`
	Losses     []savedLoss     `json:",omitempty"`
	LossNotes  []loss.Note     `json:",omitempty"`
	// These repeat the entries of loss.ScopeNames, which are all that releases up to 0.4.0 know.
	LostNames      map[cfs.Ino]savedError
	OtherLostNames savedError
}

// savedLoss is an entry of the ledger.
type savedLoss struct {
	loss.Entry
	Error savedError `json:",omitzero"`
}

func (st *savedSession) saveLedger(l *loss.Ledger) {
	st.LossNotes, _ = l.Notes()
	st.LostNames = map[cfs.Ino]savedError{}
	for _, e := range l.Entries() {
		saved := savedLoss{e, saveLoss(timedError{e.At, e.Cause})}
		st.Losses = append(st.Losses, saved)
		if e.Scope == loss.ScopeNames && e.ID == 0 {
			st.OtherLostNames = saved.Error
		} else if e.Scope == loss.ScopeNames {
			st.LostNames[cfs.Ino(e.ID)] = saved.Error
		}
	}
}

func (st *savedSession) ledgerEntries() (entries []loss.Entry) {
	add := func(e loss.Entry, saved savedError) {
		lost := saved.loss()
		e.At, e.Cause = lost.at, lost.err
		entries = append(entries, e)
	}
	for _, saved := range st.Losses {
		add(saved.Entry, saved.Error)
	}
	if len(entries) > 0 {
		return entries
	}
	for i, saved := range st.LostNames {
		add(loss.Entry{Key: loss.Key{Scope: loss.ScopeNames, ID: uint64(i)}}, saved)
	}
	if st.OtherLostNames != (savedError{}) {
		add(loss.Entry{Key: loss.Key{Scope: loss.ScopeNames}}, st.OtherLostNames)
	}
	return entries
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
	SupersededNS  int64         `json:",omitzero"`
	Users         []fileUse     `json:",omitempty"`
}

// savedError is an error and its time. The zero value is no error.
type savedError struct {
	Kind uint32
	Text string
	AtNS int64
}

func saveLoss(l timedError) savedError {
	if l.err == nil {
		return savedError{}
	}
	return savedError{uint32(cfs.KindOf(l.err)), l.err.Error(), unixNS(l.at)}
}

func (e savedError) loss() timedError {
	if e == (savedError{}) {
		return timedError{}
	}
	return timedError{fromUnixNS(e.AtNS), cfs.E("", cfs.Kind(e.Kind), errors.New(e.Text))}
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
	case st.Version > pooledSessionVersion:
		return nil, cfs.Errorf(op, cfs.Unsupported, "format version %d is newer than this release, which supports %d", st.Version, pooledSessionVersion)
	case err != nil:
		return nil, cfs.E(op, cfs.Invalid, err)
	case st.Version < savedSessionVersion || st.Session == 0 || st.BootNS < 0:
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
