package fsm

import (
	"bytes"
	"cmp"
	"math"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// setMessage stores a row whose value is a message of package repl.
func (t *tx) setMessage(key []byte, m repl.Message) { t.set(key, t.encode().Message(m)) }

// message fills m from a row, and reports whether there is one.
func (t *tx) message(key []byte, m repl.Message) bool {
	_, ok := load(t, key, func(v []byte) (struct{}, bool) { return struct{}{}, schema.DecodeMessage(v, m) })
	return ok
}

func (t *tx) replicationConfig() (c repl.Config) {
	t.message(schema.PairingKey(schema.PairingConfig), &c)
	return c
}

func (t *tx) setReplication(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if t.level() < cfs.LevelReplication {
		return cfs.Unsupported
	}
	var c repl.Config
	old := t.replicationConfig()
	switch {
	case len(op.Value) > repl.MaxConfigBytes || repl.Decode(op.Value, &c) != nil || c.Site > 1 || c.Clock > math.MaxInt64,
		c.Extended() && !t.features().sharing:
		return cfs.Invalid
	case c.Revision != old.Revision+1:
		return cfs.Conflict
	}
	if c.Pairing != old.Pairing {
		if k := t.pair(&c); k != cfs.KindOK {
			return k
		}
	}
	if replicated, site := t.site(); c.Pairing != 0 && c.Site != site || c.ReadOnly && !replicated {
		return cfs.Invalid
	}
	if c.Clock != 0 {
		t.raiseMark(schema.HybridClock, c.Clock)
	}
	t.transition(c.Transition)
	t.setFlag(schema.ReadOnly, c.ReadOnly || t.condition().Has(repl.Rewound))
	c.Join, c.Clock, c.Transition = nil, 0, repl.Transition{}
	t.setMessage(schema.PairingKey(schema.PairingConfig), &c)
	t.forgetFeatures()
	t.limitOutbox()
	t.changeMap()
	return cfs.KindOK
}

// pair starts a new pairing, or ends the old one.
func (t *tx) pair(c *repl.Config) cfs.Kind {
	k := t.upgraded()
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
	t.setMark(schema.Pairing, c.Pairing)
	t.resetStream(c.Pairing)
	t.collectTombstones(t.index)
	t.dropStages(true)
	t.transition(repl.Transition{Clear: repl.AllConditions})
	t.del(schema.CounterKey(schema.LostFrom))
	for _, key := range t.allKeys(schema.PairingKey(schema.PairingAside)) {
		t.del(key)
	}
	t.setMark(schema.SetAside, 0)
	return cfs.KindOK
}

// found prepares the site that has the data. Its root gets new versions, so that it wins over the
// root of the site that joins.
func (t *tx) found(site uint8) cfs.Kind {
	if _, has := t.site(); site != has {
		return cfs.Invalid
	}
	t.setMark(schema.Site, uint64(site)+1)
	t.forgetFeatures()
	root, k := t.dir(cfs.RootIno)
	if k != cfs.KindOK {
		return k
	}
	t.advance(&root.Versions.Permissions)
	t.advance(&root.Versions.Times)
	for _, x := range t.xattrRegisters(root) {
		t.advance(&x.Version)
		t.setXattrVersion(root.Ino, &x)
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
	case t.mark(schema.Inodes) != 1:
		return cfs.NotEmpty
	case t.anyKey([]byte{schema.PrefixInos}) || t.mark(schema.Tombstones) != 0:
		return cfs.Busy // Granted numbers and tombstones could be those of the peer's inodes.
	}
	t.setMark(schema.Site, uint64(site)+1)
	t.forgetFeatures()
	t.raiseMark(schema.NextIno, peer.Inodes)
	t.raiseMark(schema.Links, peer.Links)
	t.raiseMark(schema.HybridClock, peer.Clock)
	root.Versions = cfs.Versions{}
	t.putInode(root)
	return cfs.KindOK
}

// resetStream makes each site sync the other's whole tree.
func (t *tx) resetStream(id uint64) {
	o := t.outbox()
	o.Stream, o.Pinned = id, 0
	t.stopOutbox(o, t.now)
	old := t.inbox()
	t.setMessage(schema.PairingKey(schema.PairingInbox), &repl.Inbox{Serial: old.Serial + 1, Syncs: old.Syncs})
}

// restartReplication is the part of a recovery for a replicated site. Lost entries may have reached
// the peer, or merged its changes.
func (t *tx) restartReplication(random uint64) {
	if t.features().replicated {
		t.addMark(schema.Links, skipInodes+random%skipInodes)
	}
	if t.features().paired {
		t.resetStream(cmp.Or(t.outbox().Stream+1+random, 1))
		t.rewind()
	}
}

func (t *tx) inbox() (in repl.Inbox) {
	t.message(schema.PairingKey(schema.PairingInbox), &in)
	return in
}

// allKeys returns the keys with a prefix, of which there must be a bounded number.
func (t *tx) allKeys(prefix []byte) (keys [][]byte) {
	t.scan(prefix, schema.After(prefix), func(k, _ []byte) bool {
		keys = append(keys, bytes.Clone(k))
		return true
	})
	return keys
}

// isNewChange reports whether a read-only site refuses an operation. It still accepts write-backs,
// because the application has seen them succeed.
func isNewChange(op *cfs.Op) bool {
	if _, writeBack := Fenced(op); writeBack {
		return false
	}
	switch op.Kind {
	case cfs.OpCreate, cfs.OpLink, cfs.OpUnlink, cfs.OpRmdir, cfs.OpRename, cfs.OpSetXattr, cfs.OpRemoveXattr, cfs.OpRemoveVolume:
		return true
	case cfs.OpSetAttr:
		return op.Mask != cfs.SetRelatime
	case cfs.OpWrite:
		return op.Attr.MtimeNS == 0
	case cfs.OpSetVolume:
		return op.Exclusive
	}
	return false
}
