package raftmeta

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestBackupRetryStartsAfterATransientFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &duties{backups: newBackupStreams(&Config{})}
		go func() {
			s := <-d.backups.started
			s.err = control.StillForming("backup")
			close(s.ended)
		}()
		request := &wirepb.Backup{Action: wirepb.Backup_READ, Stream: 1}
		if _, err := d.executeBackup(t.Context(), request); !errors.Is(err, cfs.Unavailable) {
			t.Fatalf("the first request returned %v, want Unavailable", err)
		}
		if _, err := d.executeBackup(t.Context(), request); err != nil || len(d.backups.started) != 1 {
			t.Errorf("the retry returned %v and started %d backups, want one", err, len(d.backups.started))
		}
	})
}
