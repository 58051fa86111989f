package uploads

import (
	"strings"
	"testing"
	"uuid"
)

func TestIDs(t *testing.T) {
	const stored = "019b76da-a800-7c3e-9f41-5d2a8e6b07c4" // from January 2026
	ids := []string{stored, uuid.NewV7().String(), uuid.NewV7().String()}
	for i, id := range ids {
		if !IsID(id) || i > 0 && id <= ids[i-1] {
			t.Errorf("ID %d of %q is invalid or out of order", i, ids)
		}
	}
	for _, id := range []string{"", "..", strings.ToUpper(stored), "{" + stored + "}", strings.ReplaceAll(stored, "-", ""), uuid.NewV4().String()} {
		if IsID(id) {
			t.Errorf("IsID(%q) = true", id)
		}
	}
}

func FuzzParseRecord(f *testing.F) {
	f.Add((&Record{Key: "a b/\xff&", UID: 1<<32 - 1, Algorithm: "SHA1", Type: "COMPOSITE"}).encode())
	f.Add([]byte("key=../x&uid=0"))
	f.Add([]byte("key=a&uid=-1&%"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, ok := parseRecord(b)
		if again, okAgain := parseRecord(r.encode()); ok && (!okAgain || again != r) {
			t.Errorf("%+v becomes %+v", r, again)
		}
	})
}
