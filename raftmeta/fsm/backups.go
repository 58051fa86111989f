package fsm

import (
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/txn"
)

// A backup names the stripes that existed when its metadata was read. Such a stripe is parked when
// it is freed: it keeps its row and its shards, but cannot be referenced again.
const (
	// parkedBatch is the number of a dropped backup's stripes that one OpReap handles.
	parkedBatch = 512
)

// backups returns all backups, oldest first. They are loaded once for each command.
func (vw *view) backups() []*schema.Backup {
	f := vw.features()
	if f.backups && f.backupList == nil {
		txn.Each(&vw.View, schema.BackupKey(0), []byte{schema.PrefixBackup, schema.BackupByID + 1}, schema.DecodeBackup, func(_ []byte, b *schema.Backup) bool {
			f.backupList = append(f.backupList, b)
			return true
		})
	}
	return f.backupList
}

// Backups returns the records of all backups, oldest first.
func Backups(r Reader) ([]cfs.Backup, error) {
	t := inspect(r)
	return t.listBackups(), t.Err()
}

func (qr *querier) listBackups() (all []cfs.Backup) {
	for _, b := range qr.backups() {
		all = append(all, b.Backup)
	}
	return all
}

func (t *tx) setBackup(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	asked := ops.AsSetBackup(op)
	if !t.features().volumes {
		return cfs.Unsupported
	}
	defer t.forgetFeatures()
	if asked.ID == 0 {
		return t.startBackup(asked)
	}
	b, ok := txn.Load(&t.View, schema.BackupKey(asked.ID), schema.DecodeBackup)
	switch {
	case !ok:
		return cfs.NotFound
	case asked.State != cfs.BackupSealed && asked.State != cfs.BackupComplete:
		return cfs.Invalid
	}
	b.State, b.Until = max(b.State, asked.State), min(b.Until, t.Index)
	t.set(schema.BackupKey(b.ID), schema.EncodeBackup(b))
	return cfs.KindOK
}

func (t *tx) startBackup(asked ops.SetBackup) cfs.Kind {
	if _, twice := t.Get(schema.BackupKey(t.Index)); twice || len(asked.Name) > cfs.MaxName {
		return cfs.Invalid
	}
	if t.AddCounter(schema.Backups, 1) > cfs.MaxBackups {
		return cfs.NoSpace
	}
	b := cfs.Backup{ID: t.Index, Name: asked.Name, State: cfs.BackupStarted, Scheduled: asked.Scheduled, CreatedNS: t.Now}
	t.set(schema.BackupKey(b.ID), schema.EncodeBackup(&schema.Backup{Backup: b, Until: schema.Forever}))
	return cfs.KindOK
}

func (t *tx) dropBackup(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if _, ok := t.Get(schema.BackupKey(op.Index)); !ok {
		return cfs.NotFound
	}
	t.del(schema.BackupKey(op.Index))
	t.set(schema.SubKey(schema.PrefixBackup, schema.BackupDropped, op.Index), []byte{schema.RecordVersion})
	t.AddCounter(schema.Backups, ^uint64(0))
	t.forgetFeatures()
	return cfs.KindOK
}

// retainer returns the newest backup below an ID that may name a stripe, or nil.
func (vw *view) retainer(s *schema.Stripe, below uint64) *schema.Backup {
	for _, b := range slices.Backward(vw.backups()) {
		if b.ID < below && s.Born <= b.Until {
			return b
		}
	}
	return nil
}

// parkOrDelete disposes of a stripe without references, which only the backups below an ID may
// name.
func (st *stripeTable) parkOrDelete(ref cfs.StripeRef, s *schema.Stripe, below uint64) {
	b := st.retainer(s, below)
	if b == nil {
		st.delete(ref, s)
		return
	}
	key := schema.StripeKey(ref.PG, ref.Stripe)
	s.Parked = true
	st.Put(key, schema.EncodeStripe(s))
	st.Put(schema.ParkedKey(b.ID, key), []byte{schema.RecordVersion})
	b.HeldBytes += uint64(s.Len)
	st.Put(schema.BackupKey(b.ID), schema.EncodeBackup(b))
}

// unpark removes a row from a backup's list, and returns the stripe. s is nil if t has failed.
func (st *stripeTable) unpark(row []byte) (ref cfs.StripeRef, s *schema.Stripe) {
	st.Delete(row)
	ref, ok := schema.StripeOfKey(row[min(10, len(row)):])
	if ok {
		s, ok = txn.Load(&st.View, row[10:], schema.DecodeStripe)
	}
	if !ok || !s.Parked {
		st.Corrupt(row)
		return ref, nil
	}
	return ref, s
}

// reapParked hands a batch of a dropped backup's stripes to an older backup, or deletes them.
func (st *stripeTable) reapParked() {
	dropped, _ := st.FirstKeys([]byte{schema.PrefixBackup, schema.BackupDropped}, []byte{schema.PrefixBackup, schema.BackupDropped + 1}, 1)
	for _, k := range dropped {
		if len(k) != 10 {
			st.Corrupt(k)
			return
		}
		id := schema.Uint64(k[2:])
		rows, all := st.FirstKeys(schema.ParkedKey(id, nil), schema.ParkedKey(id+1, nil), parkedBatch)
		for _, row := range rows {
			if ref, s := st.unpark(row); s != nil {
				st.parkOrDelete(ref, s, id)
			}
		}
		if all {
			st.Delete(k)
		}
	}
}

// Restored makes the state that was loaded from a backup consistent with the devices. It forgets
// all parked stripes, which may have been deleted since, and the other backups. kv must read its
// own writes.
func Restored(kv KV, id uint64) error {
	for all := false; !all; {
		t := newTx(kv, 0)
		var rows [][]byte
		rows, all = t.FirstKeys(schema.ParkedKey(0, nil), []byte{schema.PrefixBackup, schema.BackupParked + 1}, parkedBatch)
		for _, row := range rows {
			if ref, s := t.stripes.unpark(row); s != nil {
				t.stripes.delete(ref, s)
			}
		}
		if err := t.Commit(kv); err != nil {
			return err
		}
	}
	t := newTx(kv, 0)
	b, ok := txn.Load(&t.View, schema.BackupKey(id), schema.DecodeBackup)
	if !ok {
		t.Fail(cfs.Errorf("restore", cfs.Corrupt, "the metadata has no record of backup %d", id))
		return t.Err()
	}
	rows, _ := t.FirstKeys([]byte{schema.PrefixBackup}, []byte{schema.PrefixBackup + 1}, math.MaxInt)
	for _, row := range rows {
		t.del(row)
	}
	b.State, b.HeldBytes, b.Until = cfs.BackupComplete, 0, min(b.Until, t.Counter(schema.Applied))
	t.set(schema.BackupKey(id), schema.EncodeBackup(b))
	t.SetCounter(schema.Backups, 1)
	return t.Commit(kv)
}
