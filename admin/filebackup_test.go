package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestFileBackupWarning(t *testing.T) {
	aged := func(d time.Duration) *wirepb.FileBackup {
		return &wirepb.FileBackup{CreatedNs: time.Now().Add(-d).UnixNano()}
	}
	for name, c := range map[string]struct {
		record *wirepb.FileBackup
		inodes uint64
		want   string
	}{
		"older server": {nil, 2, ""},
		"no files":     {&wirepb.FileBackup{}, 1, ""},
		"none":         {&wirepb.FileBackup{}, 2, "file data has no backup"},
		"recent":       {aged(47 * time.Hour), 2, ""},
		"old":          {aged(49 * time.Hour), 2, "the last backup of file data is 2 days old"},
	} {
		var h Health
		reply := &wirepb.StatusReply{FileBackup: c.record, Statfs: &wirepb.Statfs{Inodes: c.inodes}}
		h.checkFileBackup(&survey{State: &conn.State{Reply: reply, Map: &cfs.Map{Level: cfs.MaxLevel}, FromLeader: true}})
		if got := strings.Join(h.Warnings, "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
