package fsm

import (
	"math"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// A backup names the stripes that existed when its metadata was read. Such a stripe is parked when
// it is freed: it keeps its row and its shards, but cannot be referenced again.
const (
	markBackups = "backups"
	// parkedBatch is the number of a dropped backup's stripes that one OpReap handles.
	parkedBatch = 512
)

// The rows under prefixBackup, by their second byte.
const (
	backupByID    = 'i'
	backupParked  = 'p' // ID, then the key of a stripe
	backupDropped = 'x' // ID; its parked stripes are left
)

// backup is the record of a backup.
type backup struct {
	cfs.Backup
	until uint64 // it names no stripe that was committed after this index
}

func backupKey(id uint64) []byte { return subKey(prefixBackup, backupByID, id) }

func parkedKey(id uint64, stripe []byte) []byte {
	return append(subKey(prefixBackup, backupParked, id), stripe...)
}

func encodeBackup(b *backup) []byte {
	e := newEnc(38 + len(b.Name))
	e.u64(b.ID)
	e.u8(uint8(b.State))
	e.bool(b.Scheduled)
	e.u64(uint64(b.CreatedNS))
	e.u64(b.HeldBytes)
	e.bytes([]byte(b.Name))
	e.u64(b.until)
	return e.b
}

func decodeBackup(v []byte) (*backup, bool) {
	d := newDec(v)
	b := &backup{cfs.Backup{
		ID: d.u64(), State: cfs.BackupState(d.u8()), Scheduled: d.bool(), CreatedNS: int64(d.u64()), HeldBytes: d.u64(), Name: string(d.bytes()),
	}, d.u64()}
	return b, d.ok() && b.State >= cfs.BackupStarted && b.State <= cfs.BackupComplete
}

// backups returns all backups, oldest first. They are loaded once for each command.
func (t *tx) backups() []*backup {
	f := t.features()
	if f.backups && f.backupList == nil {
		t.scan(backupKey(0), []byte{prefixBackup, backupByID + 1}, func(k, v []byte) bool {
			b, ok := decodeBackup(v)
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
	b, ok := load(t, backupKey(op.Index), decodeBackup)
	switch {
	case !ok:
		return cfs.NotFound
	case op.Flags != uint32(cfs.BackupSealed) && op.Flags != uint32(cfs.BackupComplete):
		return cfs.Invalid
	}
	b.State, b.until = max(b.State, cfs.BackupState(op.Flags)), min(b.until, t.index)
	t.set(backupKey(b.ID), encodeBackup(b))
	return cfs.KindOK
}

func (t *tx) startBackup(op *cfs.Op) cfs.Kind {
	if _, twice := t.get(backupKey(t.index)); twice || len(op.Name) > cfs.MaxName {
		return cfs.Invalid
	}
	if t.addMark(markBackups, 1) > cfs.MaxBackups {
		return cfs.NoSpace
	}
	b := cfs.Backup{ID: t.index, Name: op.Name, State: cfs.BackupStarted, Scheduled: op.Exclusive, CreatedNS: t.now}
	t.set(backupKey(b.ID), encodeBackup(&backup{b, forever}))
	return cfs.KindOK
}

func (t *tx) dropBackup(op *cfs.Op, _ *cfs.Result) cfs.Kind {
	if _, ok := t.get(backupKey(op.Index)); !ok {
		return cfs.NotFound
	}
	t.del(backupKey(op.Index))
	t.set(subKey(prefixBackup, backupDropped, op.Index), []byte{recordVersion})
	t.addMark(markBackups, ^uint64(0))
	t.forgetFeatures()
	return cfs.KindOK
}

// retainer returns the newest backup below an ID that may name a stripe, or nil.
func (t *tx) retainer(s *stripe, below uint64) *backup {
	for _, b := range slices.Backward(t.backups()) {
		if b.ID < below && s.born <= b.until {
			return b
		}
	}
	return nil
}

// parkOrDelete disposes of a stripe without references, which only the backups below an ID may
// name.
func (t *tx) parkOrDelete(ref cfs.StripeRef, s *stripe, below uint64) {
	b := t.retainer(s, below)
	if b == nil {
		t.deleteStripe(ref, s)
		return
	}
	key := stripeKey(ref.PG, ref.Stripe)
	s.parked = true
	t.set(key, encodeStripe(s))
	t.set(parkedKey(b.ID, key), []byte{recordVersion})
	b.HeldBytes += uint64(s.len)
	t.set(backupKey(b.ID), encodeBackup(b))
}

// unpark removes a row from a backup's list, and returns the stripe. s is nil if t has failed.
func (t *tx) unpark(row []byte) (ref cfs.StripeRef, s *stripe) {
	t.del(row)
	ref, ok := stripeOfKey(row[min(10, len(row)):])
	if ok {
		s, ok = load(t, row[10:], decodeStripe)
	}
	if !ok || !s.parked {
		t.corrupt(row)
		return ref, nil
	}
	return ref, s
}

// reapParked hands a batch of a dropped backup's stripes to an older backup, or deletes them.
func (t *tx) reapParked() {
	dropped, _ := t.take([]byte{prefixBackup, backupDropped}, []byte{prefixBackup, backupDropped + 1}, 1)
	for _, k := range dropped {
		if len(k) != 10 {
			t.corrupt(k)
			return
		}
		id := u64of(k[2:])
		rows, all := t.take(parkedKey(id, nil), parkedKey(id+1, nil), parkedBatch)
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
		rows, all = t.take(parkedKey(0, nil), []byte{prefixBackup, backupParked + 1}, parkedBatch)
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
	b, ok := load(t, backupKey(id), decodeBackup)
	if !ok {
		t.fail(cfs.Errorf("restore", cfs.Corrupt, "the metadata has no record of backup %d", id))
		return t.err
	}
	rows, _ := t.take([]byte{prefixBackup}, []byte{prefixBackup + 1}, math.MaxInt)
	for _, row := range rows {
		t.del(row)
	}
	b.State, b.HeldBytes, b.until = cfs.BackupComplete, 0, min(b.until, t.mark(markApplied))
	t.set(backupKey(id), encodeBackup(b))
	t.setMark(markBackups, 1)
	_, err := finish(t, kv, nil)
	return err
}
