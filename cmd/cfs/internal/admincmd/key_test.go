package admincmd

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
)

func TestKeySummaryNamesRetainedPlainText(t *testing.T) {
	keys := []admin.DataKey{{ID: 0, BackupStripes: 1}, {ID: 1, BackupStripes: 1}, {ID: 2}, {ID: 3, Current: true, BackupStripes: 1}}
	lines := keySummary(&admin.KeyStatus{Encrypted: true, CurrentKey: 3, Keys: keys})
	if len(lines) != 3 || !strings.Contains(lines[1], "in plain text") || !strings.Contains(lines[2], "under key 1") {
		t.Errorf("got %q", lines)
	}
}
