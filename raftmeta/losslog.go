package raftmeta

import (
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxLosses bounds the clients whose losses a status names.
const maxLosses = 16

// lossLog has the last report of lost changes from each client, also after its session has ended.
// The zero value is empty.
type lossLog struct {
	mu      sync.Mutex
	entries []lossEntry // oldest first
}

type lossEntry struct {
	session cfs.SessionID
	loss    *wirepb.Loss
	at      time.Time
}

// add records a session's report, and reports whether no leader has received it before.
func (l *lossLog) add(id cfs.SessionID, client string, m *wirepb.Loss, now time.Time) (isNew bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.IndexFunc(l.entries, func(e lossEntry) bool { return e.session == id }); i >= 0 {
		if l.entries[i].loss.Number >= m.Number {
			return false
		}
		l.entries = slices.Delete(l.entries, i, i+1)
	}
	bounded := func(b []byte) []byte { return loss.Text(string(b)) }
	kept := &wirepb.Loss{Number: m.Number, Files: m.Files, Cause: bounded(m.Cause), RecoveryDir: bounded(m.RecoveryDir), Client: loss.Text(client)}
	for _, p := range m.Paths[:min(len(m.Paths), loss.MaxPaths)] {
		kept.Paths = append(kept.Paths, bounded(p))
	}
	age := time.Duration(min(m.AgeMs, uint64(loss.Memory.Milliseconds()))) * time.Millisecond
	l.entries = append(l.entries[max(0, len(l.entries)+1-maxLosses):], lossEntry{id, kept, now.Add(-age)})
	return !m.Repeated
}

// recent returns the reports of the last loss.Memory. The caller must not change them.
func (l *lossLog) recent(now time.Time) (losses []*wirepb.Loss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if now.Sub(e.at) < loss.Memory {
			losses = append(losses, e.loss)
		}
	}
	return losses
}

// redactLosses returns what a peer that is no administrator may know of losses: no names of files,
// and nothing if it is confined to a grant.
func redactLosses(losses []*wirepb.Loss, p *wire.Peer) (redacted []*wirepb.Loss) {
	if p != nil && p.Grant != 0 {
		return nil
	}
	for _, l := range losses {
		redacted = append(redacted, &wirepb.Loss{Number: l.Number, Files: l.Files, Client: l.Client})
	}
	return redacted
}
