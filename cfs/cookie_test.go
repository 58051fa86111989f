package cfs

import (
	"strings"
	"testing"
)

// TestCookie pins the hash, which is part of the stored format. The digests are those of FIPS 180.
func TestCookie(t *testing.T) {
	for name, digest := range map[string]uint64{
		"abc": 0xba7816bf8f01cfea,
		"abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq": 0x248d6a61d20638b8,
	} {
		if got := Cookie(name); got != digest>>1 {
			t.Errorf("Cookie(%q) = %#x, want %#x", name, got, digest>>1)
		}
	}
	long := strings.Repeat("n", MaxName)
	if n := testing.AllocsPerRun(10, func() { Cookie(long) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
