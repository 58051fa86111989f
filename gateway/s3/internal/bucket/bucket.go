package bucket

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/internal/contact"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// Config configures a Store.
type Config struct {
	// Owner returns the ID that a response shows for a user.
	Owner func(ctx context.Context, uid uint32) string
	// ModeFromUmask gives a new bucket the mode of any other directory, instead of 0700.
	ModeFromUmask bool
}

// Store manages the buckets in the root of a file system.
type Store struct {
	fs  *vfs.FS
	cfg Config
}

// New returns a Store.
func New(fs *vfs.FS, cfg Config) *Store { return &Store{fs, cfg} }

// Create creates a bucket for the caller. acl is versitygw's encoding of its ACL.
func (s *Store) Create(ctx context.Context, in *s3.CreateBucketInput, acl []byte) error {
	name, cred := *in.Bucket, keyspace.Cred(ctx)
	if !keyspace.IsBucketName(name) {
		return s3err.GetBucketErr(s3err.ErrInvalidBucketName, name)
	}
	if aws.ToBool(in.ObjectLockEnabledForBucket) {
		return s3err.GetAPIError(s3err.ErrNotImplemented)
	}
	tags, err := backend.ParseCreateBucketTags(in.CreateBucketConfiguration.Tags)
	if err != nil {
		return err
	}
	settings := map[Setting][]byte{tagsSetting: keyspace.Pairs(tags).Encode()}
	grants, err := encodeGrants(acl)
	if err != nil {
		return err
	}
	if in.ObjectOwnership != types.ObjectOwnershipBucketOwnerEnforced {
		settings[ownershipSetting] = []byte(in.ObjectOwnership)
	}
	private, err := s.closedByDefault(ctx)
	if err != nil {
		return err
	}
	if private {
		settings[privateXattr] = []byte("1")
	}
	mode := uint32(0o777)
	if private || in.ACL == types.BucketCannedACLPrivate {
		mode = 0o700
	}
	made, err := s.fs.Mkdir(ctx, cred, s.fs.Root(), name, mode)
	if err != nil {
		return s.explainCreate(ctx, name, err)
	}
	ctx = contact.Detach(ctx) // A repeated request would find the bucket, and not store its settings.
	for setting, value := range settings {
		if err == nil && len(value) > 0 {
			err = s.write(ctx, made.Attr.Ino, setting, value)
		}
	}
	if err == nil && grants != nil {
		err = s.grant(ctx, &keyspace.Bucket{FS: s.fs, Cred: cred, Name: name, Attr: made.Attr}, grants)
	}
	if err != nil {
		_, undoErr := s.fs.Rmdir(ctx, cred, s.fs.Root(), name)
		return errors.Join(err, undoErr)
	}
	return nil
}

// explainCreate returns the error for a failed mkdir. Clients such as rclone create a bucket before
// each upload, and must learn that it exists even if they could not have created it.
func (s *Store) explainCreate(ctx context.Context, name string, cause error) error {
	cred := keyspace.Cred(ctx)
	attr, err := s.fs.Lookup(ctx, cred, s.fs.Root(), name)
	switch {
	case err == nil && attr.IsDir() && attr.UID == cred.UID:
		return s3err.GetBucketErr(s3err.ErrBucketAlreadyOwnedByYou, name)
	case err == nil || errors.Is(cause, cfs.Exists):
		return s3err.GetBucketErr(s3err.ErrBucketAlreadyExists, name)
	}
	return cause
}

// CheckReadable returns an error unless the caller may list a bucket.
func (s *Store) CheckReadable(ctx context.Context, name string) error {
	b, err := keyspace.OpenBucket(ctx, s.fs, name)
	if err != nil {
		return err
	}
	return s.fs.Access(ctx, b.Cred, b.Attr.Ino, perm.Read)
}

// List returns the buckets that the caller may enter.
func (s *Store) List(ctx context.Context, in s3response.ListBucketsInput) (s3response.ListAllMyBucketsResult, error) {
	cred := keyspace.Cred(ctx)
	out := s3response.ListAllMyBucketsResult{Owner: s3response.CanonicalUser{ID: in.Owner}, Prefix: in.Prefix}
	list := &out.Buckets.Bucket
	if in.ContinuationToken != "" && !keyspace.IsBucketName(in.ContinuationToken) {
		return out, keyspace.BadRequest("InvalidArgument", "The continuation token is invalid.")
	}
	for e, err := range s.fs.ReadDir(ctx, cred, s.fs.Root(), in.ContinuationToken) {
		if err != nil {
			return out, err
		}
		if e.Mode&cfs.ModeType != cfs.ModeDir || !strings.HasPrefix(e.Name, in.Prefix) || !keyspace.IsBucketName(e.Name) {
			continue
		}
		attr, err := s.fs.Lookup(ctx, cred, s.fs.Root(), e.Name)
		if err == nil {
			err = s.fs.Access(ctx, cred, attr.Ino, perm.Exec)
		}
		switch {
		case keyspace.IsMissing(err) || errors.Is(err, cfs.Access):
		case err != nil:
			return out, err
		case len(*list) > 0 && len(*list) == int(in.MaxBuckets):
			out.ContinuationToken = (*list)[len(*list)-1].Name
			return out, nil
		default:
			*list = append(*list, s3response.ListAllMyBucketsEntry{Name: e.Name, CreationDate: time.Unix(0, attr.BtimeNS)})
		}
	}
	return out, nil
}

// Delete removes a bucket that holds at most empty directories. It calls removeUploads with the
// bucket's inode number once nothing else is in the way.
func (s *Store) Delete(ctx context.Context, name string, removeUploads func(context.Context, cfs.Ino) error) error {
	b, err := keyspace.OpenBucket(ctx, s.fs, name)
	if err != nil {
		return err
	}
	if _, err = s.fs.Rmdir(ctx, b.Cred, s.fs.Root(), name); err == nil {
		return removeUploads(contact.Detach(ctx), b.Attr.Ino)
	}
	if errors.Is(err, cfs.NotEmpty) { // The caller has the permission.
		if err = b.RemoveEmptyTrees(ctx); err == nil {
			err = removeUploads(ctx, b.Attr.Ino)
		}
		if err == nil {
			_, err = s.fs.Rmdir(ctx, b.Cred, s.fs.Root(), name)
		}
	}
	switch {
	case errors.Is(err, cfs.NotEmpty):
		return s3err.GetBucketErr(s3err.ErrBucketNotEmpty, name)
	case keyspace.IsMissing(err):
		return s3err.GetBucketErr(s3err.ErrNoSuchBucket, name)
	}
	return err
}
