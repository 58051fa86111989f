package fuse

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/fuse/filecache"
)

// fingerprint returns the fingerprint of an open file, or 0 if it is unavailable.
func (p *passthrough) fingerprint(ctx context.Context, ino cfs.Ino) uint64 {
	ctx, cancel := context.WithTimeout(ctx, fillKeyTimeout)
	defer cancel()
	fingerprint, err := p.fs.Fingerprint(ctx, ino)
	if err != nil {
		p.log.Debug("cannot fingerprint a file", "ino", uint64(ino), "err", err)
	}
	return fingerprint
}

// revalidate keeps the copy of an open file whose generation has changed but whose content has not.
// Size and mtime cannot prove that, because a writer can restore the mtime.
func (p *passthrough) revalidate(ctx context.Context, a *cfs.Attr) {
	key := filecache.KeyOf(a)
	p.cache.Revalidate(key, func() uint64 {
		fingerprint := p.fingerprint(ctx, key.Ino)
		if now, err := p.fs.inodes.GetAttr(ctx, key.Ino); err != nil || filecache.KeyOf(&now) != key {
			return 0
		}
		return fingerprint
	})
}

// awaitVerified delays an open while a copy from an earlier mount is verified. If that takes too
// long, the open reads from the cluster and the verification goes on.
func (p *passthrough) awaitVerified(r *request, a *cfs.Attr) {
	done := p.cache.Verify(filecache.KeyOf(a))
	if done == nil {
		return
	}
	ctx, cancel := p.openDeadline(r)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
	}
}
