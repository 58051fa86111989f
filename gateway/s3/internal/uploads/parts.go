package uploads

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/vfs"
)

// Owner is the user and the group whose quotas count a file.
type Owner struct{ UID, GID uint32 }

// Part is one version of an uploaded part.
type Part struct {
	Number  int
	ModTime time.Time
	Digest  keyspace.Digest // zero if the file has been changed by other means
	Owner   Owner

	ino cfs.Ino
}

// partName pads a part's number, so that names sort as numbers do.
func partName(number int) string { return fmt.Sprintf("%05d", number) }

// CreatePart returns a temporary file for PublishPart. The caller closes it.
func (u *Upload) CreatePart(ctx context.Context, o Owner) (*vfs.File, error) {
	return u.fs.CreateTempFor(ctx, root(), u.dir, o.UID, o.GID)
}

// PartAttr returns the attributes of a part's file.
func (u *Upload) PartAttr(ctx context.Context, number int) (cfs.Attr, error) {
	return u.fs.Lookup(ctx, root(), u.dir, partName(number))
}

// PublishPart makes a file from CreatePart durable and replaces any part with the same number.
func (u *Upload) PublishPart(ctx context.Context, f *vfs.File, number int, d keyspace.Digest) (Part, error) {
	attr, err := f.Publish(ctx, root(), u.dir, partName(number), vfs.PublishOptions{Digest: d.Encode()})
	return Part{number, time.Unix(0, attr.MtimeNS).UTC(), d, Owner{attr.UID, attr.GID}, attr.Ino}, err
}

// Parts returns the first limit parts with numbers above after.
func (u *Upload) Parts(ctx context.Context, after, limit int) ([]Part, error) {
	var parts []Part
	for e, err := range u.fs.ReadDir(ctx, root(), u.dir, partName(min(after, keyspace.MaxParts))) {
		if err != nil {
			return nil, err
		}
		if len(parts) == limit {
			break
		}
		if n, err := strconv.Atoi(e.Name); err == nil && e.Name == partName(n) {
			parts = append(parts, Part{Number: n, ino: e.Ino})
		}
	}
	var g errgroup.Group
	g.SetLimit(maxRequests)
	for i := range parts {
		g.Go(func() error { return u.loadPart(ctx, &parts[i]) })
	}
	return parts, g.Wait()
}

// loadPart fills in a listed part. If the part has been replaced since, it loads the new version.
func (u *Upload) loadPart(ctx context.Context, p *Part) error {
	for {
		attr, err := u.fs.GetAttr(ctx, p.ino)
		var stored []byte
		if err == nil {
			stored, err = u.fs.Digest(ctx, p.ino)
		}
		if err == nil || errors.Is(err, cfs.NoAttr) {
			p.ModTime, p.Owner = time.Unix(0, attr.MtimeNS).UTC(), Owner{attr.UID, attr.GID}
			p.Digest, _ = keyspace.ParseDigest(stored)
			return nil
		}
		if keyspace.IsMissing(err) {
			attr, err = u.PartAttr(ctx, p.Number)
		}
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		p.ino = attr.Ino
	}
}

// Concatenate copies parts to the empty file dst by reference. If one of them has been replaced,
// keyspace.IsMissing is true of the error.
//
// Copies into one file are committed one at a time, so long lists are split into runs. The runs are
// copied concurrently into temporary files, each of which is then copied with few commits.
func (u *Upload) Concatenate(ctx context.Context, dst *vfs.File, parts []Part) (err error) {
	const minRun = 16
	if len(parts) < 2*minRun {
		_, err := u.copyParts(ctx, dst, parts)
		return err
	}
	runs := make([]struct {
		file      *vfs.File
		sizeBytes uint64
	}, min(len(parts)/minRun, maxRequests))
	var g errgroup.Group
	for i := range runs {
		g.Go(func() (err error) {
			r := &runs[i]
			if r.file, err = u.CreatePart(ctx, Owner{}); err == nil {
				r.file.ExemptFromQuota(0)
				r.sizeBytes, err = u.copyParts(ctx, r.file, parts[i*len(parts)/len(runs):(i+1)*len(parts)/len(runs)])
			}
			return err
		})
	}
	err = g.Wait()
	noInodes := errors.Is(err, cfs.QuotaExceeded)
	var off uint64
	for _, r := range runs {
		if r.file == nil {
			continue
		}
		if err == nil {
			err = copyAll(ctx, r.file, dst, off, r.sizeBytes)
		}
		off, err = off+r.sizeBytes, errors.Join(err, r.file.Close(ctx))
	}
	if noInodes {
		_, err = u.copyParts(ctx, dst, parts)
	}
	return err
}

func (u *Upload) copyParts(ctx context.Context, dst *vfs.File, parts []Part) (sizeBytes uint64, err error) {
	for _, p := range parts {
		src, err := u.fs.Open(ctx, root(), p.ino, os.O_RDONLY)
		if err != nil {
			return 0, err
		}
		if err := errors.Join(copyAll(ctx, src, dst, sizeBytes, p.Digest.SizeBytes), src.Close(ctx)); err != nil {
			return 0, err
		}
		sizeBytes += p.Digest.SizeBytes
	}
	return sizeBytes, nil
}

func copyAll(ctx context.Context, src, dst *vfs.File, dstOff, n uint64) error {
	copied, err := src.CopyRange(ctx, dst, 0, dstOff, n)
	if err == nil && copied < n {
		return cfs.Errorf("copy part", cfs.Stale, "the part has %d bytes instead of %d", copied, n)
	}
	return err
}
