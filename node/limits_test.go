package node

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/kv"
)

func TestConnectionsLeaveFilesForMetadata(t *testing.T) {
	if got, err := sizeConnectionLimit(0, 65536, 4096, 64<<30); got != 57856 || err != nil {
		t.Errorf("got %d, %v; want 57856", got, err)
	}
}

func TestConnectionLimit(t *testing.T) {
	for _, tc := range []struct {
		configured, descriptors int
		memoryGiB               int64
		want                    int
		wantErr                 string
	}{
		{0, 1024, 64, 512, ""},
		{0, 65536, 64, 61440, ""},
		{0, 1 << 20, 3, 8192, ""},
		{100000, 1 << 20, 3, 100000, ""},
		{63, 65536, 64, 0, "at least 64"},
		{-1, 65536, 64, 0, "at least 64"},
		{65536, 65536, 64, 0, "65536 open files"},
	} {
		got, err := sizeConnectionLimit(tc.configured, tc.descriptors, kv.DefaultOpenFiles, tc.memoryGiB<<30)
		if got != tc.want || (err != nil) != (tc.wantErr != "") ||
			err != nil && (cfs.KindOf(err) != cfs.Usage || !strings.Contains(err.Error(), tc.wantErr)) {
			t.Errorf("%+v: got %d, %v", tc, got, err)
		}
	}
}
