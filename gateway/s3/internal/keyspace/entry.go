package keyspace

import (
	"context"
	"errors"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/checksum"
)

// MarkerXattr makes a directory an object. Its value is the name of the checksum algorithm that the
// object was written with, or empty.
const MarkerXattr = "user.s3.marker"

// Entry describes an object.
type Entry struct {
	// Attr belongs to the file or marked directory. For a symbolic link, that is the link's target.
	Attr   cfs.Attr
	Digest Digest
	// Derived is set if the file has no stored digest, so Digest has only a [DerivedETag].
	Derived bool
}

// Size returns the object's size in bytes.
func (e *Entry) Size() int64 {
	if e.Attr.IsDir() {
		return 0
	}
	return int64(e.Attr.Size)
}

// ModTime returns the object's modification time in whole seconds, as HTTP dates have it.
func (e *Entry) ModTime() time.Time { return time.Unix(0, e.Attr.MtimeNS).Truncate(time.Second).UTC() }

func errNoObject() error { return cfs.E("look up key", cfs.NotFound, nil) }

// Lookup returns the object with a key. It returns cfs.NotFound if there is none, and cfs.Stale if
// the object was replaced or deleted during the call.
func (b *Bucket) Lookup(ctx context.Context, key string) (Entry, error) {
	p, err := b.Walk(ctx, key)
	if errors.Is(err, cfs.NotDir) {
		err = errNoObject()
	}
	if err != nil {
		return Entry{}, err
	}
	attr, err := p.Attr(ctx)
	if err != nil {
		return Entry{}, err
	}
	return b.Describe(ctx, key, attr)
}

// Describe is like Lookup for a caller that has the attributes of the key's directory entry. The
// key of a directory must end with a slash.
func (b *Bucket) Describe(ctx context.Context, key string, attr cfs.Attr) (_ Entry, err error) {
	if IsDirKey(key) != attr.IsDir() {
		return Entry{}, errNoObject()
	}
	if attr.IsDir() {
		return b.describeDir(ctx, attr)
	}
	if attr.Mode&cfs.ModeType == cfs.ModeSymlink {
		if attr, err = b.followLinks(ctx, key); err != nil {
			return Entry{}, err
		}
	}
	if !attr.IsRegular() {
		return Entry{}, errNoObject()
	}
	stored, err := b.FS.Digest(ctx, attr.Ino)
	if IsMissing(err) {
		return Entry{}, cfs.E("look up key", cfs.Stale, err)
	}
	if err != nil && !errors.Is(err, cfs.NoAttr) {
		return Entry{}, err
	}
	// A later version's format counts as no digest.
	if d, ok := ParseDigest(stored); ok && d.SizeBytes == attr.Size {
		return Entry{Attr: attr, Digest: d}, nil
	}
	return Entry{Attr: attr, Digest: Digest{ETag: DerivedETag(&attr), SizeBytes: attr.Size}, Derived: true}, nil
}

func (b *Bucket) describeDir(ctx context.Context, attr cfs.Attr) (Entry, error) {
	// As for a file, an object's existence does not depend on the permission to read it.
	value, err := b.FS.GetXattr(ctx, cfs.Cred{}, attr.Ino, MarkerXattr)
	if errors.Is(err, cfs.NoAttr) {
		err = errNoObject()
	}
	if err != nil {
		return Entry{}, err
	}
	e := Entry{Attr: attr, Digest: Digest{ETag: emptyETag}}
	if h := checksum.NewHash(checksum.Algorithm(value)); h != nil {
		e.Digest.Checksum = checksum.Of(checksum.Algorithm(value), h)
	}
	return e, nil
}
