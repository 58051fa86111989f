package filecache

import (
	"errors"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxVerifiers limits the files that are read at a time, each with a buffer of verifyBytes.
	maxVerifiers = 32
	verifyBytes  = 256 << 10
)

// Verify starts to check the copy of k against its checksum, if an earlier Cache has stored it. It
// returns a channel that is closed when the check ends, or nil if there is nothing to wait for. A
// damaged copy is removed.
func (c *Cache) Verify(k Key) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.usableLocked(k)
	if e == nil || e.verified {
		return nil
	}
	if e.verifying == nil {
		e.verifying = make(chan struct{})
		c.tasks.Go(func() { c.verify(e, k) })
	}
	return e.verifying
}

func (c *Cache) verify(e *entry, k Key) {
	c.verifiers <- struct{}{}
	sums, err := c.compareChecksum(e, k.SizeBytes)
	<-c.verifiers
	c.mu.Lock()
	defer close(e.verifying)
	defer c.unlock()
	e.verified, e.verifying, e.sums = err == nil, nil, sums
	if err != nil {
		c.discardLocked(e, err)
	}
}

// compareChecksum reads a whole copy. If that matches the checksum in its name, the checksums of
// its blocks are those of the cluster's data too, and it returns them.
func (c *Cache) compareChecksum(e *entry, sizeBytes uint64) (blocks []checksum, err error) {
	f, err := c.open(c.path(e))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.disk.cleanup(f.Close)) }()
	sums := newBlockSums(c.sumBlockBytes, sizeBytes)
	buf := make([]byte, min(sizeBytes, verifyBytes))
	for off := uint64(0); off < sizeBytes; off += verifyBytes {
		c.mu.Lock()
		wanted := e.named && !c.closed
		c.mu.Unlock()
		if !wanted {
			return nil, cfs.Closed
		}
		part := buf[:min(verifyBytes, sizeBytes-off)]
		if err := c.disk.do(deviceTimeout, func() error {
			_, err := f.ReadAt(part, int64(off))
			return err
		}); err != nil {
			return nil, err
		}
		sums.add(part, off)
	}
	blocks, whole := sums.finish()
	if whole != e.label.sum {
		return nil, errors.New("checksum mismatch")
	}
	return blocks, nil
}

// Revalidate makes the copy of an earlier generation the copy of k, if the content is the same. If
// there is such a candidate, it calls fingerprint, which returns that of k, or 0 if it is unknown.
// See [Fill.SetFingerprint].
func (c *Cache) Revalidate(k Key, fingerprint func() uint64) {
	c.mu.Lock()
	e := c.files[k.Ino]
	older := e != nil && e.key.Gen < k.Gen && e.label.fingerprint != 0
	c.mu.Unlock()
	if !older {
		return
	}
	if !e.label.key.SameContent(k) || fingerprint() != e.label.fingerprint {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.named {
		e.key.Gen = max(e.key.Gen, k.Gen)
	}
}
