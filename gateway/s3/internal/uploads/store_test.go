package uploads

import "testing"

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
