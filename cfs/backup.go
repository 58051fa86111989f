package cfs

// MaxBackups bounds the backups whose data a cluster retains.
const MaxBackups = 256

// BackupState says how far a backup has come.
type BackupState uint8

// The states of a backup. The numbers are stable, and a backup's state only rises.
const (
	// BackupStarted retains every stripe, because the metadata has not been read yet.
	BackupStarted BackupState = iota + 1
	// BackupSealed retains the stripes that existed at any time until it was sealed.
	BackupSealed
	// BackupComplete is like BackupSealed, and the backup's file has been written.
	BackupComplete
)

// String returns the name that the command line uses.
func (s BackupState) String() string {
	switch s {
	case BackupStarted:
		return "started"
	case BackupSealed:
		return "writing"
	case BackupComplete:
		return "complete"
	}
	return "unknown"
}

// Backup is the cluster's record of a metadata backup. While it exists, no stripe that the backup
// may name is deleted from the devices.
type Backup struct {
	ID        uint64 // the log index at which it started
	Name      string // a description for administrators
	State     BackupState
	Scheduled bool
	CreatedNS int64
	// HeldBytes is the data of freed stripes that this is the newest backup to retain.
	HeldBytes uint64
}

// XattrFileBackup is the extended attribute of the root directory that records the last backup of
// file data. Front ends do not list it, so that copying or restoring a tree leaves it alone.
const XattrFileBackup = "trusted.claudefs.backup"
