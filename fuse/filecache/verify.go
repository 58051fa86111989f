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
	err := c.compareChecksum(e, k.SizeBytes)
	<-c.verifiers
	c.mu.Lock()
	defer close(e.verifying)
	defer c.unlock()
	e.verified, e.verifying = err == nil, nil
	if err != nil && e.named && !c.closed && !errors.Is(err, errStalled) {
		c.log.Warn("discarding a damaged file of the cache directory", "ino", uint64(k.Ino), "err", err)
		c.unnameLocked(e)
	}
}

func (c *Cache) compareChecksum(e *entry, sizeBytes uint64) (err error) {
	f, err := c.open(c.path(e))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.disk.cleanup(f.Close)) }()
	var sum checksum
	buf := make([]byte, min(sizeBytes, verifyBytes))
	for off := uint64(0); off < sizeBytes; off += verifyBytes {
		c.mu.Lock()
		wanted := e.named && !c.closed
		c.mu.Unlock()
		if !wanted {
			return cfs.Closed
		}
		part := buf[:min(verifyBytes, sizeBytes-off)]
		if err := c.disk.do(deviceTimeout, func() error {
			_, err := f.ReadAt(part, int64(off))
			return err
		}); err != nil {
			return err
		}
		sum.add(part, sizeBytes-off-uint64(len(part)))
	}
	if sum != e.label.sum {
		return errors.New("checksum mismatch")
	}
	return nil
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
	stored := e.label.key
	if stored.Gen = k.Gen; stored != k || fingerprint() != e.label.fingerprint {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.named {
		e.key.Gen = max(e.key.Gen, k.Gen)
	}
}
