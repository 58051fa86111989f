package fsm

import (
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm/internal/schema"
)

// A backup names the stripes that existed when its metadata was read. Such a stripe is parked when
// it is freed: it keeps its row and its shards, but cannot be referenced again.
const (
	// parkedBatch is the number of a dropped backup's stripes that one OpReap handles.
	parkedBatch = 512
)

// backups returns all backups, oldest first. They are loaded once for each command.
func (t *tx) backups() []*schema.Backup {
	f := t.features()
	if f.backups && f.backupList == nil {
		t.scan(schema.BackupKey(0), []byte{schema.PrefixBackup, schema.BackupByID + 1}, func(k, v []byte) bool {
			b, ok := schema.DecodeBackup(v)
			if !ok {
				t.corrupt(k)
				return false
			}
			f.backupList = append(f.backupList, b)
			return true
		})
	}
	return f.backupList
}

// Backups returns the records of all backups, oldest first.
func Backups(r Reader) ([]cfs.Backup, error) {
	t := &tx{kv: r}
	return t.listBackups(), t.err
}

func (t *tx) listBackups() (all []cfs.Backup) {
	for _, b := range t.backups() {
		all = append(all, b.Backup)
	}
	return all
}

func (t *tx) setBackup(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if !t.features().volumes {
		return cfs.Unsupported
	}
	defer t.forgetFeatures()
	if op.Index == 0 {
		return t.startBackup(op)
	}
	b, ok := load(t, schema.BackupKey(op.Index), schema.DecodeBackup)
	switch {
	case !ok:
		return cfs.NotFound
	case op.Flags != uint32(cfs.BackupSealed) && op.Flags != uint32(cfs.BackupComplete):
		return cfs.Invalid
	}
	b.State, b.Until = max(b.State, cfs.BackupState(op.Flags)), min(b.Until, t.index)
	t.set(schema.BackupKey(b.ID), schema.EncodeBackup(b))
	return cfs.KindOK
}

func (t *tx) startBackup(op *cfs.Op) cfs.Kind {
	if _, twice := t.get(schema.BackupKey(t.index)); twice || len(op.Name) > cfs.MaxName {
		return cfs.Invalid
	}
	if t.addMark(schema.Backups, 1) > cfs.MaxBackups {
		return cfs.NoSpace
	}
	b := cfs.Backup{ID: t.index, Name: op.Name, State: cfs.BackupStarted, Scheduled: op.Exclusive, CreatedNS: t.now}
	t.set(schema.BackupKey(b.ID), schema.EncodeBackup(&schema.Backup{b, schema.Forever}))
	return cfs.KindOK
}

func (t *tx) dropBackup(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if _, ok := t.get(schema.BackupKey(op.Index)); !ok {
		return cfs.NotFound
	}
	t.del(schema.BackupKey(op.Index))
	t.set(schema.SubKey(schema.PrefixBackup, schema.BackupDropped, op.Index), []byte{schema.RecordVersion})
	t.addMark(schema.Backups, ^uint64(0))
	t.forgetFeatures()
	return cfs.KindOK
}

// retainer returns the newest backup below an ID that may name a stripe, or nil.
func (t *tx) retainer(s *schema.Stripe, below uint64) *schema.Backup {
	for _, b := range slices.Backward(t.backups()) {
		if b.ID < below && s.Born <= b.Until {
			return b
		}
	}
	return nil
}

// parkOrDelete disposes of a stripe without references, which only the backups below an ID may
// name.
func (t *tx) parkOrDelete(ref cfs.StripeRef, s *schema.Stripe, below uint64) {
	b := t.retainer(s, below)
	if b == nil {
		t.deleteStripe(ref, s)
		return
	}
	key := schema.StripeKey(ref.PG, ref.Stripe)
	s.Parked = true
	t.set(key, schema.EncodeStripe(s))
	t.set(schema.ParkedKey(b.ID, key), []byte{schema.RecordVersion})
	b.HeldBytes += uint64(s.Len)
	t.set(schema.BackupKey(b.ID), schema.EncodeBackup(b))
}

// unpark removes a row from a backup's list, and returns the stripe. s is nil if t has failed.
func (t *tx) unpark(row []byte) (ref cfs.StripeRef, s *schema.Stripe) {
	t.del(row)
	ref, ok := schema.StripeOfKey(row[min(10, len(row)):])
	if ok {
		s, ok = load(t, row[10:], schema.DecodeStripe)
	}
	if !ok || !s.Parked {
		t.corrupt(row)
		return ref, nil
	}
	return ref, s
}

// reapParked hands a batch of a dropped backup's stripes to an older backup, or deletes them.
func (t *tx) reapParked() {
	dropped, _ := t.take([]byte{schema.PrefixBackup, schema.BackupDropped}, []byte{schema.PrefixBackup, schema.BackupDropped + 1}, 1)
	for _, k := range dropped {
		if len(k) != 10 {
			t.corrupt(k)
			return
		}
		id := schema.Uint64(k[2:])
		rows, all := t.take(schema.ParkedKey(id, nil), schema.ParkedKey(id+1, nil), parkedBatch)
		for _, row := range rows {
			if ref, s := t.unpark(row); s != nil {
				t.parkOrDelete(ref, s, id)
			}
		}
		if all {
			t.del(k)
		}
	}
}

// Restored makes the state that was loaded from a backup consistent with the devices. It forgets
// all parked stripes, which may have been deleted since, and the other backups. kv must read its
// own writes.
func Restored(kv KV, id uint64) error {
	for all := false; !all; {
		t := &tx{kv: kv}
		var rows [][]byte
		rows, all = t.take(schema.ParkedKey(0, nil), []byte{schema.PrefixBackup, schema.BackupParked + 1}, parkedBatch)
		for _, row := range rows {
			if ref, s := t.unpark(row); s != nil {
				t.deleteStripe(ref, s)
			}
		}
		if _, err := finish(t, kv, nil); err != nil {
			return err
		}
	}
	t := &tx{kv: kv}
	b, ok := load(t, schema.BackupKey(id), schema.DecodeBackup)
	if !ok {
		t.fail(cfs.Errorf("restore", cfs.Corrupt, "the metadata has no record of backup %d", id))
		return t.err
	}
	rows, _ := t.take([]byte{schema.PrefixBackup}, []byte{schema.PrefixBackup + 1}, math.MaxInt)
	for _, row := range rows {
		t.del(row)
	}
	b.State, b.HeldBytes, b.Until = cfs.BackupComplete, 0, min(b.Until, t.mark(schema.Applied))
	t.set(schema.BackupKey(id), schema.EncodeBackup(b))
	t.setMark(schema.Backups, 1)
	_, err := finish(t, kv, nil)
	return err
}
