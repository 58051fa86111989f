package schema

import "github.com/claudefs/claudefs/cfs"

// The rows under PrefixBackup, by their second byte.
const (
	BackupByID    = 'i'
	BackupParked  = 'p' // ID, then the key of a stripe
	BackupDropped = 'x' // ID; its parked stripes are left
)

// Backup is the record of a backup.
type Backup struct {
	cfs.Backup
	Until uint64 // it names no stripe that was committed after this index
}

// BackupKey returns the key of a backup.
func BackupKey(id uint64) []byte { return SubKey(PrefixBackup, BackupByID, id) }

// ParkedKey returns the key of a stripe in a backup's list.
func ParkedKey(id uint64, stripe []byte) []byte {
	return append(SubKey(PrefixBackup, BackupParked, id), stripe...)
}

// EncodeBackup encodes a backup.
func EncodeBackup(b *Backup) []byte {
	e := newEncoder(38 + len(b.Name))
	e.u64(b.ID)
	e.u8(uint8(b.State))
	e.bool(b.Scheduled)
	e.u64(uint64(b.CreatedNS))
	e.u64(b.HeldBytes)
	e.bytes([]byte(b.Name))
	e.u64(b.Until)
	return e.b
}

// DecodeBackup decodes a backup.
func DecodeBackup(v []byte) (*Backup, bool) {
	d := newDecoder(v)
	b := &Backup{cfs.Backup{
		ID: d.u64(), State: cfs.BackupState(d.u8()), Scheduled: d.bool(), CreatedNS: int64(d.u64()), HeldBytes: d.u64(), Name: string(d.bytes()),
	}, d.u64()}
	return b, d.ok() && b.State >= cfs.BackupStarted && b.State <= cfs.BackupComplete
}
