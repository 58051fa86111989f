package admincmd

import (
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
)

func TestPrintLost(t *testing.T) {
	ranges := make([]admin.ByteRange, maxShownRanges+2)
	for i := range ranges {
		ranges[i] = admin.ByteRange{Offset: uint64(2 * i), Length: 1}
	}
	files := []admin.LostFile{
		{Paths: []string{"/a", "/two\nlines\x1b", "/space "}, Size: 20, Ranges: ranges},
		{Paths: []string{"/.snapshots/s/b\n/c"}, Snapshot: "/.snapshots/s", Size: 2048, Ranges: []admin.ByteRange{{Length: 1024}}},
	}
	var out strings.Builder
	err := printLost(&out, func(yield func(admin.LostFile, error) bool) { _ = yield(files[0], nil) && yield(files[1], nil) })
	const want = `/a
"/two\nlines\x1b"
"/space "
#   10 B of 20 B: bytes 0-0, 2-2, 4-4, 6-6, 8-8, 10-10, 12-12, 14-14, 2 more ranges

# In the snapshot /.snapshots/s:
# "/.snapshots/s/b\n/c"
#   1.0 KiB of 2.0 KiB: bytes 0-1023
# Lost: 1 live file, and 1 file in snapshots.
`
	if err != nil || out.String() != want {
		t.Errorf("got %v and:\n%s", err, &out)
	}
}
