package keyspace

import (
	"context"
	"slices"
	"strings"

	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/vfs"
)

type credKey struct{}

// WithCred returns a context for a request that acts as cred.
func WithCred(ctx context.Context, cred cfs.Cred) context.Context {
	return context.WithValue(ctx, credKey{}, cred)
}

// Cred returns the credentials given to WithCred, or those of [vfs.Nobody] if there are none.
func Cred(ctx context.Context) cfs.Cred {
	if cred, ok := ctx.Value(credKey{}).(cfs.Cred); ok {
		return cred
	}
	return cfs.Cred{UID: vfs.Nobody, GID: vfs.Nobody, Umask: 0o022}
}

// Bucket is a bucket as one request's caller sees it.
type Bucket struct {
	FS   *vfs.FS
	Cred cfs.Cred
	Name string
	Attr cfs.Attr // of the directory
	// entered makes Child skip the permission check of the bucket's own directory.
	entered bool
}

// IsBucketName reports whether a directory of this name is a bucket: it has 3 to 63 lowercase
// letters, digits, inner dots and inner hyphens, and does not look like an IPv4 address.
func IsBucketName(name string) bool {
	const digits, punctuation = "0123456789", ".-"
	if len(name) < 3 || len(name) > 63 || strings.Trim(name, punctuation) != name ||
		strings.Trim(name, "abcdefghijklmnopqrstuvwxyz"+digits+punctuation) != "" {
		return false
	}
	labels := strings.Split(name, ".")
	return len(labels) != 4 || slices.ContainsFunc(labels, func(l string) bool {
		return l == "" || len(l) > 3 || strings.Trim(l, digits) != ""
	})
}

// OpenBucket looks up a bucket for the caller in ctx. A symbolic link is not a bucket.
func OpenBucket(ctx context.Context, fs *vfs.FS, name string) (*Bucket, error) {
	if !IsBucketName(name) {
		return nil, s3err.GetBucketErr(s3err.ErrInvalidBucketName, name)
	}
	cred := Cred(ctx)
	attr, err := fs.Lookup(ctx, cred, fs.Root(), name)
	if IsMissing(err) || err == nil && !attr.IsDir() {
		return nil, s3err.GetBucketErr(s3err.ErrNoSuchBucket, name)
	}
	if err != nil {
		return nil, err
	}
	if ctx.Value(guestKey{name}) != nil {
		cred = asGuest(cred)
	}
	return &Bucket{FS: fs, Cred: cred, Name: name, Attr: attr}, nil
}

// Child looks up a name in a directory of the bucket. It hides snapshots: a key inside one would
// evade a bucket policy that names the live key. It also hides UploadsDirName.
func (b *Bucket) Child(ctx context.Context, dir cfs.Ino, name string) (cfs.Attr, error) {
	cred := b.Cred
	if b.entered && dir == b.Attr.Ino {
		cred = cfs.Cred{}
	}
	attr, err := b.FS.Lookup(ctx, cred, dir, name)
	if err == nil && (attr.Ino == dir.SnapshotsDir() || name == UploadsDirName) {
		return cfs.Attr{}, cfs.E("look up key", cfs.NotFound, nil)
	}
	return attr, err
}
