package fsm

import (
	"cmp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (vw *view) condition() repl.Condition { return repl.Condition(vw.Counter(schema.Condition)) }

// transition changes the condition, and with it whether the site is read-only.
func (t *tx) transition(x repl.Transition) {
	old := t.condition()
	now := old&^x.Clear | x.Set
	if now == old {
		return
	}
	t.SetCounter(schema.Condition, uint64(now))
	if x.Set.Has(repl.Discarding) {
		t.outbox.resetStream(cmp.Or(t.outboxState().Stream+t.Index, 1))
		policyWriter{t}.doubt(true)
	}
	t.absences.setReadOnly(t.replicationConfig().ReadOnly || now.Has(repl.Rewound))
	t.forgetFeatures()
	t.ChangeMap()
}

// rewind records that a paired site has lost the entries after its applied index.
func (t *tx) rewind() {
	if !t.condition().Has(repl.Rewound) { // Otherwise it has taken no write since the last time.
		t.SetCounter(schema.RewoundIndex, t.Counter(schema.Applied))
	}
	t.SetCounter(schema.LostFrom, t.Counter(schema.HybridClock)+1)
	policyWriter{t}.doubt(false)
	t.transition(repl.Transition{Set: repl.Rewound | repl.Mirroring})
}

// mayHaveLostSuccessor reports whether this site may once have overwritten a version.
func (rw *registerWriter) mayHaveLostSuccessor(v cfs.Version) bool {
	f := rw.features()
	return v.Seen[f.site] < f.lostFrom
}

// regain removes schema.LostFrom if a control shows that no lost write can still meet a newer one.
// Either the site has synced before it took writes, or both sites have synced.
func (t *tx) regain(c *repl.Control) {
	if t.features().lostFrom == 0 || t.Counter(schema.SetAside) != 0 {
		return
	}
	in := t.inbox()
	if (c.Transition.Clear & t.condition()).Has(repl.Rewound) || in.Stream != 0 && in.Sync == nil && c.Acked > t.outboxState().First {
		t.del(schema.CounterKey(schema.LostFrom))
		t.forgetFeatures()
	}
}

// Condition returns the condition of the site.
func (r Replica) Condition() repl.Condition { return r.t.condition() }

// RewoundIndex returns the log index that the site was last taken back to, or 0.
func (r Replica) RewoundIndex() uint64 { return r.t.Counter(schema.RewoundIndex) }

// HasLostWrites reports whether the site was taken back in time, and has not regained everything.
func (r Replica) HasLostWrites() bool { return r.t.features().lostFrom != 0 }
