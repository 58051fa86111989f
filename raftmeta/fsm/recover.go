package fsm

import (
	"bytes"
	"errors"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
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
		t := &tx{kv: kv, index: r.Index}
		t.now = max(r.StampNS, int64(t.mark(schema.Stamp)))
		if change(t); t.err != nil {
			return t.err
		}
		return t.commit(kv)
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
		t.keepOnly(r.Survivor)
		steps := recoverySteps(r.Random)
		if r.Restore != nil {
			steps = t.restoreSteps(&r)
			t.replaceSurvivorKey(r.Survivor.ID, r.Restore.NodeKey)
		}
		t.skipCounters(r.Random, steps)
		t.closeGroups(steps)
		t.forgetGrants()
		t.setFlag(schema.ReclaimHeld, true)
		t.addMark(schema.Recoveries, 1)
		t.setMark(schema.Applied, r.Index)
		t.setMark(schema.Stamp, uint64(t.now))
		t.changeMap()
	})
}

// dropFeed deletes all rows of the delete feed. There can be too many for a transaction.
func dropFeed(kv KV) error {
	t := &tx{kv: kv}
	for pos, end := t.mark(schema.FeedFirst), t.mark(schema.FeedNext); pos < end && t.err == nil; pos++ {
		t.err = kv.Delete(schema.FeedKey(pos))
	}
	return t.err
}

// keepOnly makes survivor the only member.
func (t *tx) keepOnly(survivor Member) {
	for _, m := range t.members() {
		t.del(schema.MemberKey(m.ID))
		if m.ID == survivor.ID || m.Learner {
			continue
		}
		t.markDown(m.ID)
		if k := t.replaceKeys(&cfs.Enrolled{Node: m.ID}); k != cfs.KindOK {
			t.fail(cfs.Errorf("recover", k, "cannot revoke the keys of node %d", m.ID))
		}
	}
	survivor.Learner, survivor.Replaces = false, 0
	t.set(schema.MemberKey(survivor.ID), schema.EncodeMember(&survivor))
}

// markDown marks a node and its devices as down, so that a replacement can enrol under its ID.
func (t *tx) markDown(id cfs.NodeID) {
	if n, ok := load(t, schema.NodeKey(id), schema.DecodeNode); ok && n.State < cfs.StateDown {
		n.State = cfs.StateDown
		t.set(schema.NodeKey(id), schema.EncodeNode(n))
	}
	for _, d := range t.devices() {
		if d.ID.Node() == id && d.State < cfs.StateDown {
			d.State = cfs.StateDown
			t.set(schema.DeviceKey(d.ID), schema.EncodeDevice(d))
		}
	}
}

func (t *tx) devices() (all []*cfs.Device) {
	list(t, schema.PrefixDevice, schema.DecodeDevice, func(d *cfs.Device) { all = append(all, d) })
	return all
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
	skip := func(name string, by uint64) uint64 { return t.addMark(name, by+random%by) }
	t.setMark(schema.NextSession, steps.session(t.mark(schema.NextSession)))
	inodes, groups := skip(schema.NextIno, skipInodes), skip(schema.NextPG, skipGroups)
	if inodes > cfs.MaxInoCounter/2 || groups > 1<<31 {
		t.fail(cfs.Errorf("recover", cfs.TooBig, "the inode or group numbers are exhausted"))
	}
	next := steps.feed(t.mark(schema.FeedNext))
	t.setMark(schema.FeedNext, next)
	t.setMark(schema.FeedFirst, next)
	for _, d := range t.devices() {
		d.FeedPos = next - 1
		t.set(schema.DeviceKey(d.ID), schema.EncodeDevice(d))
	}
}

// closeGroups makes every group read-only, at an epoch above any that lost entries used.
func (t *tx) closeGroups(steps counterSteps) {
	var groups []*cfs.PG
	list(t, schema.PrefixGroup, schema.DecodePG, func(g *cfs.PG) { groups = append(groups, g) })
	for _, g := range groups {
		g.Writable, g.Epoch = false, cfs.Epoch(steps.epoch(uint64(g.Epoch)))
		t.set(schema.GroupKey(g.ID), schema.EncodePG(g))
	}
	t.setMark(schema.FirstGroup, t.mark(schema.NextPG))
}

// forgetGrants deletes the tokens, which lost entries may have spent, and marks the journal
// consumers as lost, because they may have read changes that no longer exist.
func (t *tx) forgetGrants() {
	var tokens [][]byte
	t.tokens(func(key []byte, _ *cfs.Token) { tokens = append(tokens, bytes.Clone(key)) })
	for _, key := range tokens {
		t.del(key)
	}
	for _, c := range t.readers() {
		c.Lost = true
		t.set(schema.ConsumerKey(c.Name), schema.EncodeConsumer(&c))
	}
	t.countNeed()
}
