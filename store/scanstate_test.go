package store

import (
	"bytes"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

func FuzzDecodeScanPositions(f *testing.F) {
	p := scanPositions{Audited: nvme.Key{Stripe: cfs.StripeID{Session: 1, Counter: 2}, Shard: 3}, WalkGroup: 4, Missed: 5}
	b := p.encode()
	if got, ok := decodeScanPositions(b); !ok || got != p || len(b) > maxHintBytes {
		f.Fatalf("%d bytes decode to %+v, %v", len(b), got, ok)
	}
	f.Add(b)
	f.Add(b[:len(b)-1])
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, ok := decodeScanPositions(b); ok && !bytes.Equal(p.encode(), b) || !ok && p != (scanPositions{}) {
			t.Errorf("%x decodes to %+v, %v", b, p, ok)
		}
	})
}

func FuzzDecodeWriteRuns(f *testing.F) {
	if n := len(encodeWriteRuns(make([]writeRun, maxWriteRuns))); n != maxWriteRunsBytes() || lengthBytes+n > maxHintBytes {
		f.Fatalf("the largest file has %d bytes", n)
	}
	b := encodeWriteRuns([]writeRun{{First: 1, PG: 2, Bytes: 3}})
	f.Add(b)
	f.Add(b[:len(b)-1])
	f.Fuzz(func(t *testing.T, b []byte) {
		if content, ok := unframe(b); ok && !bytes.HasPrefix(b[lengthBytes:], content) {
			t.Errorf("%x has the content %x", b, content)
		}
		if runs, ok := decodeWriteRuns(b); ok && !bytes.Equal(encodeWriteRuns(runs), b) || !ok && runs != nil {
			t.Errorf("%x decodes to %+v, %v", b, runs, ok)
		}
	})
}
