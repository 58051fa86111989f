package admin

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
)

func TestBackupAction(t *testing.T) {
	backup := func(id, held uint64, state cfs.BackupState) Backup {
		return Backup{ID: id, HeldBytes: held, State: state.String(), Scheduled: true}
	}
	older := []Backup{backup(1, 10, cfs.BackupComplete), backup(2, 20, cfs.BackupComplete)}
	for _, c := range []struct {
		newest      cfs.BackupState
		reclaimHeld bool
		step        string
		scheduled   uint64
	}{
		{cfs.BackupComplete, false, `A newer backup exists, so run "cfs admin backup remove 2 --older".`, 30},
		{cfs.BackupSealed, false, `Take a new one with "cfs admin backup --out FILE", then run "cfs admin backup remove 2 --older".`, 30},
		{cfs.BackupComplete, true, "Keep the backups while reclaim is held", 0},
	} {
		v := &survey{State: &conn.State{Map: &cfs.Map{Settings: cfs.Settings{ReclaimHeld: c.reclaimHeld}}}}
		holders := &spaceHolders{backups: append(older[:2:2], backup(3, 0, c.newest)), keepBackups: keepBackupsBecause(v, &Health{})}
		a := holders.backupAction()
		if !strings.HasPrefix(a.Step, c.step) || a.HeldBytes != 30 || a.advisable == c.reclaimHeld || holders.scheduledBytes() != c.scheduled {
			t.Errorf("%+v: got %+v, and %d bytes for the schedule", c, a, holders.scheduledBytes())
		}
	}
}
