package client

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math"

	"github.com/claudefs/claudefs/cfs"
)

// Fingerprint returns a non-zero hash of the extents of an open file. Stripes are immutable, so two
// versions with the same size and fingerprint have the same content. The converse does not hold.
//
// It returns cfs.Busy if the file has dirty data. Like a series of reads it is not atomic: the
// caller must check that the generation is the same before and after.
func (c *Client) Fingerprint(ctx context.Context, i cfs.Ino) (uint64, error) {
	n := c.inodes.find(i)
	if n == nil {
		return 0, cfs.Errorf("fingerprint", cfs.Closed, "the file is not open")
	}
	n.mu.Lock()
	dirty := n.dirty.HasData() || n.dirty.IsEmptied()
	n.mu.Unlock()
	if dirty {
		return 0, cfs.Errorf("fingerprint", cfs.Busy, "the file has dirty data")
	}
	hash := sha256.New()
	var record []byte
	for off := uint64(0); off < math.MaxUint64; {
		x, err := n.extentsAt(ctx, off)
		if err != nil {
			return 0, err
		}
		for _, e := range x.rows {
			if e.End() <= off {
				continue
			}
			record = append(record[:0], byte(e.Kind))
			for _, v := range [...]uint64{e.Off, e.Len, uint64(e.Stripe.Session), e.Stripe.Counter, uint64(e.StripeOff)} {
				record = binary.LittleEndian.AppendUint64(record, v)
			}
			hash.Write(record)
			hash.Write(e.Inline)
		}
		off = x.hi
	}
	return binary.LittleEndian.Uint64(hash.Sum(nil)) | 1, nil
}
