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

// FileRuns returns the results of the backups of file data. identity is that of this cluster.
func FileRuns(r fsm.Reader, identity cfs.UUID) (backup.FileRuns, error) {
	a, err := fsm.Read(r, &cfs.Query{Kind: cfs.QueryGetXattr, Ino: cfs.RootIno, Name: backup.XattrFileRuns})
	if err != nil {
		return nil, err
	}
	runs := backup.DecodeFileRuns(a.Value)
	return runs, runs.DetectInterrupted(identity, func(id cfs.SessionID) (bool, error) {
		name, err := fsm.SessionName(r, id)
		return name != "", err
	})
}
