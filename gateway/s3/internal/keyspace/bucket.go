package keyspace

import (
	"context"
	"strings"

	"github.com/versity/versitygw/s3api/utils"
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
}

// IsBucketName reports whether a directory of this name is a bucket.
func IsBucketName(name string) bool {
	// The library's rule can be switched off for the process, so hidden names are checked here too.
	return !strings.HasPrefix(name, ".") && utils.IsValidBucketName(name)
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
	return &Bucket{FS: fs, Cred: cred, Name: name, Attr: attr}, nil
}
