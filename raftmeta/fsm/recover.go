package fsm

import (
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// Recovery skips this much of each counter. The lost voters may have committed entries that the
// survivor never saw, and the IDs in those entries are still on devices and in clients.
const (
	skipSessions = 1 << 32
	skipInodes   = 1 << 36
	skipGroups   = 1 << 20
	skipEpochs   = 1 << 16
	skipFeed     = 1 << 40
)

// Recovery describes the recovery of a cluster from one replica.
type Recovery struct {
	Survivor Member // becomes the only voter
	Index    uint64 // the new applied index; must be far above the index of any lost entry
	StampNS  int64
	// Random moves the counters by up to as much again, so that two recoveries from the same
	// state do not issue the same IDs.
	Random uint64
	// Restore is set if the state was loaded from a backup.
	Restore *Restore
}

// Recover rewrites a state so that one surviving replica continues the cluster alone. kv must read
// its own writes, and the caller must discard it after an error. Recover:
//
//   - raises the feature level to cfs.MaxLevel
//   - makes the survivor the only member, and marks the other voters as down and revokes their keys
//   - ends all sessions, deletes all tokens, and marks all journal consumers as lost
//   - moves the session, inode, group and feed counters past anything that lost entries used
//   - closes all placement groups for good and raises their epochs; the leader plans new ones
//   - makes both sites of a pair sync the other's whole tree, and this one read-only until it has
//   - sets Settings.ReclaimHeld and increments Settings.Recoveries
//
// It empties the delete feed, which from then on names only stripes that the recovered state frees.
// Reclaim deletes the other unreferenced shards once the hold is released.
func Recover(kv KV, r Recovery) error {
	step := func(change func(*tx)) error {
		t := newTx(kv, r.Index)
		t.Now = max(r.StampNS, int64(t.Counter(schema.Stamp)))
		change(t)
		return t.Commit(kv)
	}
	applied, err := AppliedIndex(kv)
	if err == nil && r.Index <= applied {
		err = cfs.Errorf("recover", cfs.Invalid, "index %d is not above the applied index %d", r.Index, applied)
	}
	sessions, listErr := Sessions(kv)
	if err = errors.Join(err, listErr); err != nil {
		return err
	}
	if err := step(func(t *tx) { t.restartReplication(r.Random) }); err != nil {
		return err
	}
	for _, s := range sessions {
		if err := step(func(t *tx) { t.expireSession(s.ID) }); err != nil {
			return err
		}
	}
	if err := dropFeed(kv); err != nil {
		return err
	}
	return step(func(t *tx) {
		t.raiseLevel(cfs.MaxLevel)
		t.editor().KeepOnly(r.Survivor)
		steps := recoverySteps(r.Random)
		if r.Restore != nil {
			steps = t.restoreSteps(&r)
			t.editor().ReplaceNodeKey(r.Survivor.ID, r.Restore.NodeKey)
		}
		t.skipCounters(r.Random, steps)
		t.closeGroups(steps)
		for _, key := range t.AllKeys(schema.TokenKey("")) {
			t.del(key) // Lost entries may have spent it.
		}
		t.journal.loseConsumers(schema.Forever) // They may have read changes that no longer exist.
		t.SetFlag(schema.ReclaimHeld, true)
		t.AddCounter(schema.Recoveries, 1)
		t.SetCounter(schema.Applied, r.Index)
		t.setTime(t.Now)
		t.ChangeMap()
	})
}

// dropFeed deletes all rows of the delete feed. There can be too many for a transaction.
func dropFeed(kv KV) error {
	t := newTx(kv, 0)
	for pos, end := t.Counter(schema.FeedFirst), t.Counter(schema.FeedNext); pos < end && t.Err() == nil; pos++ {
		t.Fail(kv.Delete(schema.FeedKey(pos)))
	}
	return t.Err()
}

// counterSteps map the old values of the counters that devices store to their new ones.
type counterSteps struct{ session, feed, epoch func(old uint64) uint64 }

func recoverySteps(random uint64) counterSteps {
	return counterSteps{
		session: func(old uint64) uint64 { return old + skipSessions + random%skipSessions },
		feed:    func(old uint64) uint64 { return old + skipFeed + random%skipFeed },
		epoch:   func(old uint64) uint64 { return old + skipEpochs },
	}
}

func (t *tx) skipCounters(random uint64, steps counterSteps) {
	skip := func(name string, by uint64) uint64 { return t.AddCounter(name, by+random%by) }
	t.SetCounter(schema.NextSession, steps.session(t.Counter(schema.NextSession)))
	inodes, groups := skip(schema.NextIno, skipInodes), skip(schema.NextPG, skipGroups)
	if inodes > cfs.MaxInoCounter/2 || groups > 1<<31 {
		t.Fail(cfs.Errorf("recover", cfs.TooBig, "the inode or group numbers are exhausted"))
	}
	next := steps.feed(t.Counter(schema.FeedNext))
	t.SetCounter(schema.FeedNext, next)
	t.SetCounter(schema.FeedFirst, next)
	for _, d := range t.config().Devices() {
		d.FeedPos = next - 1
		t.set(schema.DeviceKey(d.ID), schema.EncodeDevice(d))
	}
}

// closeGroups makes every group read-only, at an epoch above any that lost entries used.
func (t *tx) closeGroups(steps counterSteps) {
	var groups []*cfs.PG
	txn.List(&t.View, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) { groups = append(groups, g) })
	for _, g := range groups {
		g.Writable, g.Epoch = false, cfs.Epoch(steps.epoch(uint64(g.Epoch)))
		t.set(schema.GroupKey(g.ID), schema.EncodePG(g))
	}
	t.SetCounter(schema.FirstGroup, t.Counter(schema.NextPG))
}
