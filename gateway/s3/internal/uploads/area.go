package uploads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// area is a directory that holds uploads, in a subdirectory for each bucket.
type area struct {
	parent cfs.Ino
	name   string
}

func (s Store) sharedArea() area { return area{s.FS.Root(), DirName} }

func ownArea(bucket cfs.Ino) area { return area{bucket, keyspace.UploadsDirName} }

// areas returns where a bucket can have uploads. It may have become a volume, or ceased to be one,
// since they began.
func (s Store) areas(bucket cfs.Ino) []area { return []area{s.sharedArea(), ownArea(bucket)} }

// areaFor returns the area for a new upload, which is in the bucket's volume unless some gateway
// might not find it there.
func (s Store) areaFor(ctx context.Context, bucket cfs.Ino) (area, error) {
	top, topErr := s.FS.GetAttr(ctx, s.FS.Root())
	dir, err := s.FS.GetAttr(ctx, bucket)
	if dir.Volume != top.Volume && s.Upgraded(ctx) {
		return ownArea(bucket), cmp.Or(topErr, err)
	}
	return s.sharedArea(), cmp.Or(topErr, err)
}

// errUnsafe is the response if other users control a directory of the area. They could have the
// gateway read or delete any file that they link into it.
func (a area) errUnsafe() error {
	where := "the bucket's directory"
	if a.name == DirName {
		where = "the directory of the buckets"
	}
	return s3err.APIError{
		Code: "InvalidBucketState", HTTPStatusCode: http.StatusConflict,
		Description: fmt.Sprintf("Unfinished uploads need directories that only user 0 can write. "+
			"In %s, remove %s, or run chown -R 0 and chmod -R go= on it.", where, a.name),
	}
}

// subdir looks up a directory of an area. If create is set, it creates a missing one, and closes
// one that a chmod has opened to other users.
func (s Store) subdir(ctx context.Context, a area, parent cfs.Ino, name string, create bool) (cfs.Attr, error) {
	attr, err := s.FS.Lookup(ctx, root(), parent, name)
	switch {
	case create && errors.Is(err, cfs.NotFound):
		r, err := s.FS.Mkdir(ctx, root(), parent, name, 0o700)
		if errors.Is(err, cfs.Exists) {
			return s.subdir(ctx, a, parent, name, false)
		}
		return r.Attr, err
	case err != nil:
	case !attr.IsDir() || attr.UID != 0:
		err = a.errUnsafe()
	case create && attr.Mode&0o077 != 0:
		return s.FS.SetAttr(ctx, root(), attr.Ino, cfs.SetMode, cfs.Attr{Mode: 0o700})
	}
	return attr, err
}

func bucketName(bucket cfs.Ino) string { return strconv.FormatUint(uint64(bucket), 10) }

func (s Store) bucketDir(ctx context.Context, a area, bucket cfs.Ino, create bool) (cfs.Ino, error) {
	attr, err := s.subdir(ctx, a, a.parent, a.name, create)
	if err == nil {
		attr, err = s.subdir(ctx, a, attr.Ino, bucketName(bucket), create)
	}
	return attr.Ino, err
}

// tidy removes a bucket's own area if it is empty, so that users see it only during uploads.
func (s Store) tidy(ctx context.Context, a area) error {
	if a == s.sharedArea() {
		return nil
	}
	top, err := s.subdir(ctx, a, a.parent, a.name, false)
	if err == nil {
		if _, err = s.FS.Rmdir(ctx, root(), top.Ino, bucketName(a.parent)); err == nil || keyspace.IsMissing(err) {
			_, err = s.FS.Rmdir(ctx, root(), a.parent, a.name)
		}
	}
	return ignoreRace(err)
}
