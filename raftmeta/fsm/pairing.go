package fsm

import (
	"cmp"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/use"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

func (vw *view) replicationConfig() (c repl.Config) {
	vw.Message(schema.PairingKey(schema.PairingConfig), &c)
	return c
}

func (t *tx) setReplication(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if t.Level() < cfs.LevelReplication {
		return cfs.Unsupported
	}
	var c repl.Config
	old := t.replicationConfig()
	switch {
	case len(op.Value) > repl.MaxConfigBytes || repl.Decode(op.Value, &c) != nil || c.Site > 1 || c.Clock > math.MaxInt64,
		c.Extended() && !t.features().sharing, c.Policies != 0 && t.Level() < cfs.LevelSharedPolicies,
		c.HasSchedules() && !t.features().contained:
		return cfs.Invalid
	case c.Revision != old.Revision+1:
		return cfs.Conflict
	}
	if c.Pairing != old.Pairing {
		if k := t.pair(&c); k != cfs.KindOK {
			return k
		}
	}
	if replicated, site := t.config().Site(); c.Pairing != 0 && c.Site != site || c.ReadOnly && !replicated {
		return cfs.Invalid
	}
	if c.Clock != 0 {
		t.RaiseCounter(schema.HybridClock, c.Clock)
	}
	if c.Policies != old.Policies {
		policyWriter{t}.switchTo(c.Policies)
	}
	t.transition(c.Transition)
	t.absences.setReadOnly(c.ReadOnly || t.condition().Has(repl.Rewound))
	c.Join, c.Clock, c.Transition = nil, 0, repl.Transition{}
	t.PutMessage(schema.PairingKey(schema.PairingConfig), &c)
	t.forgetFeatures()
	t.outbox.setLimits()
	t.ChangeMap()
	return cfs.KindOK
}

// pair starts a new pairing, or ends the old one.
func (t *tx) pair(c *repl.Config) cfs.Kind {
	k := t.config().Upgraded()
	switch {
	case k != cfs.KindOK || c.Pairing == 0:
	case c.Join != nil:
		k = t.join(c.Site, c.Join)
	default:
		k = t.found(c.Site)
	}
	if k != cfs.KindOK {
		return k
	}
	if t.Counter(schema.Pairing) != 0 {
		t.noteGap(use.SecondSite, cfs.RootIno, "")
	}
	t.SetCounter(schema.Pairing, c.Pairing)
	t.outbox.resetStream(c.Pairing)
	t.versions.collectTombstones(t.Index)
	t.dropStages(true)
	t.transition(repl.Transition{Clear: repl.AllConditions})
	t.del(schema.CounterKey(schema.LostFrom))
	policyWriter{t}.endDoubt()
	for _, key := range t.AllKeys(schema.PairingKey(schema.PairingAside)) {
		t.del(key)
	}
	t.SetCounter(schema.SetAside, 0)
	return cfs.KindOK
}

// found prepares the site that has the data. Its root gets new versions, so that it wins over the
// root of the site that joins.
func (t *tx) found(site uint8) cfs.Kind {
	if _, has := t.config().Site(); site != has {
		return cfs.Invalid
	}
	t.SetCounter(schema.Site, uint64(site)+1)
	t.forgetFeatures()
	root, k := t.dir(cfs.RootIno)
	if k != cfs.KindOK {
		return k
	}
	t.versions.advance(&root.Versions.Permissions)
	t.versions.advance(&root.Versions.Times)
	for _, x := range t.xattrRegisters(root) {
		t.versions.advance(&x.Version)
		t.versions.setXattrVersion(root.Ino, &x)
	}
	t.putInode(root)
	return cfs.KindOK
}

// join prepares the site that starts empty. It continues from the counters of its peer, which has
// seen the numbers of any earlier site in its place.
func (t *tx) join(site uint8, peer *repl.Counters) cfs.Kind {
	root, k := t.dir(cfs.RootIno)
	switch {
	case k != cfs.KindOK:
		return k
	case max(peer.Inodes, peer.Links) > cfs.MaxInoCounter/2 || peer.Clock > math.MaxInt64:
		return cfs.Invalid
	case t.Counter(schema.Inodes) != 1:
		return cfs.NotEmpty
	case t.AnyKey([]byte{schema.PrefixInos}) || t.Counter(schema.Tombstones) != 0:
		return cfs.Busy // Granted numbers and tombstones could be those of the peer's inodes.
	}
	t.SetCounter(schema.Site, uint64(site)+1)
	t.forgetFeatures()
	t.RaiseCounter(schema.NextIno, peer.Inodes)
	t.RaiseCounter(schema.Links, peer.Links)
	t.RaiseCounter(schema.HybridClock, peer.Clock)
	root.Versions = cfs.Versions{}
	t.putInode(root)
	return cfs.KindOK
}

// restartReplication is the part of a recovery for a replicated site. Lost entries may have reached
// the peer, or merged its changes.
func (t *tx) restartReplication(random uint64) {
	if t.features().replicated {
		t.AddCounter(schema.Links, skipInodes+random%skipInodes)
	}
	if t.features().paired {
		t.outbox.resetStream(cmp.Or(t.outboxState().Stream+1+random, 1))
		t.rewind()
	}
}

func (vw *view) inbox() (in repl.Inbox) {
	vw.Message(schema.PairingKey(schema.PairingInbox), &in)
	return in
}
