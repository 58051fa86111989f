package backups

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/raftmeta/fsm"
)

// lastFileBackup returns the record of the last backup of file data.
func lastFileBackup(r fsm.Reader) (backup.FileRecord, error) {
	a, err := fsm.Read(r, &cfs.Query{Kind: cfs.QueryGetXattr, Ino: cfs.RootIno, Name: cfs.XattrFileBackup})
	if err != nil {
		return backup.FileRecord{}, err
	}
	return backup.DecodeFileRecord(a.Value), nil
}
