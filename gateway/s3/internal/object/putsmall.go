package object

import (
	"bytes"
	"context"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/vfs"
)

// putSmall stores an object that fits in buf with one command, if it can. Otherwise it takes the
// steps of a large object, which also know the credit for a replaced one.
func (s *Store) putSmall(ctx context.Context, d destination, p payload, m keyspace.Metadata, buf []byte) (keyspace.Digest, error) {
	// A client that awaits "100 Continue" learns of a failed condition before it sends the data.
	if err := d.checkKey(ctx); err != nil {
		return keyspace.Digest{}, err
	}
	h, data := newHasher(p.checksum.Algorithm), bytes.NewBuffer(buf[:0])
	err := s.receiveInto(ctx, p, h, func(piece []byte, _ uint64) error {
		_, err := data.Write(piece)
		return err
	})
	if err != nil {
		return keyspace.Digest{}, err
	}
	digest := h.digest(p.checksum.Algorithm)
	var needsFile bool
	err = runStep(ctx, func(ctx context.Context) error {
		err := s.link(ctx, d, new(draft), &digest, m, func(path *keyspace.Path, opts vfs.PublishOptions, p *vfs.Permissions) error {
			return d.bucket.FS.PublishData(ctx, d.bucket.Cred, path.Dir(), path.Name, d.mode(), data.Bytes(), opts, p)
		})
		if kind := cfs.KindOf(err); kind == cfs.Unsupported || kind == cfs.QuotaExceeded {
			// The data may have missed the deadline on a slow link, which must not count as overload.
			needsFile = true
			return nil
		}
		return err
	})
	if !needsFile {
		return digest, err
	}
	f, err := d.createFile(ctx, digest.SizeBytes)
	if err != nil {
		return digest, err
	}
	defer s.closeFile(ctx, f.File)
	if err := s.writeTo(ctx, f.File, data.Bytes(), 0); err != nil {
		return digest, err
	}
	return digest, s.publish(ctx, d, f, &digest, m)
}

// checkKey returns the reason why a write of the key would fail now, as far as that needs no file.
func (d destination) checkKey(ctx context.Context) error {
	if err := keyspace.CheckNewKey(d.key); err != nil || d.guard == nil {
		return err
	}
	return retry(ctx, d.bucket, func() error {
		_, _, err := d.locate(ctx)
		return err
	})
}
