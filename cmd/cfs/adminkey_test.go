package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
)

func TestEmptyMasterKeyFlagIsRefused(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	server := []string{"server", "--tls=off", "--cluster-id=c", "--listen=127.0.0.1:0", "--metrics-http=off", "--data-dir", dir}
	for _, args := range [][]string{
		append(server, "--master-key-file="),
		append(server, "--master-key-credential="),
		append(server, "--master-key-command="),
		{"demo", "up", "--dir", dir, "--master-key-file="},
	} {
		if code, _, stderr := run(t, "cfs", args...); code != 2 || !strings.Contains(stderr, "the value is empty") {
			t.Errorf("%q: exit status %d: %s", args, code, stderr)
		}
	}
}

func TestKeySummaryNamesRetainedPlainText(t *testing.T) {
	keys := []admin.DataKey{{ID: 0, BackupStripes: 1}, {ID: 1, BackupStripes: 1}, {ID: 2}, {ID: 3, Current: true, BackupStripes: 1}}
	lines := keySummary(&admin.KeyStatus{Encrypted: true, CurrentKey: 3, Keys: keys})
	if len(lines) != 3 || !strings.Contains(lines[1], "in plain text") || !strings.Contains(lines[2], "under key 1") {
		t.Errorf("got %q", lines)
	}
}
