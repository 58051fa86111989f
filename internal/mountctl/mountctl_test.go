package mountctl

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// Installed modules depend on these numbers.
func TestCommandNumbers(t *testing.T) {
	got := fmt.Sprintf("%#x %#x %#x", InfoCommand, LookupCommand, SnapshotsCommand)
	if want := "0x8040cf51 0xc400cf52 0xfb90cf53"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func lookupRequest(name string) []byte {
	b := make([]byte, LookupCommand.Size())
	copy(b[lookupHeader:], name)
	return b
}

func TestDecodeLookup(t *testing.T) {
	for name, want := range map[string]cfs.Kind{
		"a": cfs.KindOK, strings.Repeat("n", 255): cfs.KindOK, "\xff": cfs.KindOK,
		"": cfs.Invalid, "..": cfs.Invalid, "a/b": cfs.Invalid,
		strings.Repeat("n", 256): cfs.NameTooLong, strings.Repeat("n", 2000): cfs.NameTooLong,
	} {
		if got, err := DecodeLookup(lookupRequest(name)); cfs.KindOf(err) != want || err == nil && got != name {
			t.Errorf("%q decodes to %q, error %v; want %v", name, got, err, want)
		}
	}
}

func TestEncodeLookup(t *testing.T) {
	long := strings.Repeat("n", 253) // Four fill the reply exactly.
	for _, c := range []struct {
		names        []string
		incomplete   bool
		count, flags uint32
	}{
		{nil, false, 0, 0},
		{[]string{"A", "a"}, false, 2, 0},
		{[]string{"A"}, true, 1, more},
		{[]string{long, long, long, long}, false, 4, 0},
		{[]string{long, long, long, long + "n"}, false, 3, more},
	} {
		b := lookupRequest(strings.Repeat("x", 255))
		EncodeLookup(b, c.names, c.incomplete)
		count, flags := binary.NativeEndian.Uint32(b), binary.NativeEndian.Uint32(b[4:])
		names := strings.TrimRight(string(b[lookupHeader:]), "\x00")
		if count != c.count || flags != c.flags || names != strings.Join(c.names[:c.count], "\x00") || b[len(b)-1] != 0 {
			t.Errorf("%q: count %d, flags %d, names %q", c.names, count, flags, names)
		}
	}
}

func TestReadInfoOnAnotherFileSystem(t *testing.T) {
	dir, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if _, err := ReadInfo(dir); !errors.Is(err, syscall.ENOTTY) {
		t.Errorf("got %v, want ENOTTY", err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(lookupRequest("name"))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		if name, err := DecodeLookup(b); err == nil && !cfs.ValidName(name) {
			t.Errorf("accepted the name %q", name)
		}
		if _, err := DecodeQuota(b); err == nil && len(b) < QuotaCommand.Size() {
			t.Errorf("accepted a quota request of %d bytes", len(b))
		}
		if _, err := DecodeSnapshots(b); (err == nil) != (len(b) == SnapshotsCommand.Size()) {
			t.Errorf("a request of %d bytes: %v", len(b), err)
		}
	})
}
