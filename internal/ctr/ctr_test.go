package ctr

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"testing"
)

func TestXORMatchesSequentialStream(t *testing.T) {
	block, err := aes.NewCipher(make([]byte, 32))
	if err != nil {
		t.Fatal(err)
	}
	want := make([]byte, 5000)
	cipher.NewCTR(block, make([]byte, aes.BlockSize)).XORKeyStream(want, want)
	for off := range want {
		got := make([]byte, min(off%200, len(want)-off))
		if XOR(block, got, got, uint64(off)); !bytes.Equal(got, want[off:][:len(got)]) {
			t.Fatalf("wrong key stream at offset %d", off)
		}
	}
}
