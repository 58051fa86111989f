package bucket

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
)

// Setting is the name of the extended attribute that holds a setting.
type Setting string

// The settings that are stored as the client sent them.
const (
	Policy Setting = "trusted.s3.policy"
	CORS   Setting = "trusted.s3.cors"
)

const (
	tagsSetting      Setting = "trusted.s3.tags"      // a URL query string
	grantsSetting    Setting = "trusted.s3.grants"    // JSON; the ACL without the owner's entry
	ownershipSetting Setting = "trusted.s3.ownership" // absent for BucketOwnerEnforced

	// noOwnership is the value of ownershipSetting after the controls have been deleted.
	noOwnership = "none"
)

// open returns a bucket's directory without a permission check. versitygw reads settings to
// authorize a request, before the caller is known.
func (s *Store) open(ctx context.Context, name string) (cfs.Attr, error) {
	b, err := keyspace.OpenBucket(keyspace.WithCred(ctx, cfs.Cred{}), s.fs, name)
	if err != nil {
		return cfs.Attr{}, err
	}
	return b.Attr, nil
}

// read returns nil if the setting is absent.
func (s *Store) read(ctx context.Context, name string, setting Setting) (cfs.Attr, []byte, error) {
	dir, err := s.open(ctx, name)
	if err != nil {
		return dir, nil, err
	}
	value, err := s.readAt(ctx, dir.Ino, setting)
	if keyspace.IsMissing(err) {
		return dir, nil, s3err.GetBucketErr(s3err.ErrNoSuchBucket, name)
	}
	return dir, value, err
}

// readAt is like read for a bucket's directory.
func (s *Store) readAt(ctx context.Context, dir cfs.Ino, setting Setting) ([]byte, error) {
	value, err := s.fs.GetXattr(ctx, cfs.Cred{}, dir, string(setting))
	if errors.Is(err, cfs.NoAttr) {
		return nil, nil
	}
	return value, err
}

func (s *Store) write(ctx context.Context, dir cfs.Ino, setting Setting, value []byte) error {
	if len(value) > cfs.MaxXattrValue {
		return s3err.GetMaxMessageLengthExceeded(cfs.MaxXattrValue)
	}
	if len(value) > 0 {
		return s.fs.SetXattr(ctx, cfs.Cred{}, dir, string(setting), value, 0)
	}
	if err := s.fs.RemoveXattr(ctx, cfs.Cred{}, dir, string(setting)); !errors.Is(err, cfs.NoAttr) {
		return err
	}
	return nil
}

// OpenOwned returns a bucket if the caller is its owner or user 0.
func (s *Store) OpenOwned(ctx context.Context, name string) (*keyspace.Bucket, error) {
	b, err := keyspace.OpenBucket(ctx, s.fs, name)
	if err != nil {
		return nil, err
	}
	if b.Cred.UID != 0 && b.Cred.UID != b.Attr.UID {
		return nil, s3err.GetAPIError(s3err.ErrAccessDenied)
	}
	return b, nil
}

// Get returns a setting without a permission check. If it is absent, the error has the given code.
func (s *Store) Get(ctx context.Context, name string, setting Setting, absent s3err.ErrorCode) ([]byte, error) {
	_, value, err := s.read(ctx, name, setting)
	if err == nil && len(value) == 0 {
		return nil, s3err.GetBucketErr(absent, name)
	}
	return value, err
}

// Put changes a setting, or removes it if value is empty. The caller must be the owner or user 0.
func (s *Store) Put(ctx context.Context, name string, setting Setting, value []byte) error {
	b, err := s.OpenOwned(ctx, name)
	if err != nil {
		return err
	}
	return s.write(ctx, b.Attr.Ino, setting, value)
}

// Owner returns the ID of a bucket's owner.
func (s *Store) Owner(ctx context.Context, name string) (string, error) {
	dir, err := s.open(ctx, name)
	return s.cfg.Owner(ctx, dir.UID), err
}

// ACL returns a bucket's ACL in versitygw's encoding, without a permission check.
func (s *Store) ACL(ctx context.Context, name string) ([]byte, error) {
	dir, stored, err := s.read(ctx, name, grantsSetting)
	if err != nil {
		return nil, err
	}
	var grants []auth.Grantee
	if len(stored) > 0 {
		if err := json.Unmarshal(stored, &grants); err != nil {
			return nil, cfs.E("read "+string(grantsSetting)+" of bucket "+name, cfs.Corrupt, err)
		}
	}
	owner := auth.Grantee{Access: s.cfg.Owner(ctx, dir.UID), Permission: auth.PermissionFullControl, Type: types.TypeCanonicalUser}
	return json.Marshal(auth.ACL{Owner: owner.Access, Grantees: append([]auth.Grantee{owner}, grants...)})
}

// encodeGrants leaves out the owner's entries, so that the ACL follows a chown of the directory.
func encodeGrants(encoded []byte) ([]byte, error) {
	acl, err := auth.ParseACL(encoded)
	var grants []auth.Grantee
	for _, g := range acl.Grantees {
		if g.Access != acl.Owner {
			grants = append(grants, g)
		}
	}
	if err != nil || grants == nil {
		return nil, err
	}
	return json.Marshal(grants)
}

// Tags returns a bucket's tags, if the caller may list the bucket.
func (s *Store) Tags(ctx context.Context, name string) (map[string]string, error) {
	if err := s.CheckReadable(ctx, name); err != nil {
		return nil, err
	}
	value, err := s.Get(ctx, name, tagsSetting, s3err.ErrBucketTaggingNotFound)
	if err != nil {
		return nil, err
	}
	pairs, err := url.ParseQuery(string(value))
	tags := make(map[string]string, len(pairs))
	for key := range pairs {
		tags[key] = pairs.Get(key)
	}
	return tags, err
}

// PutTags is like Put for a bucket's tags.
func (s *Store) PutTags(ctx context.Context, name string, tags map[string]string) error {
	return s.Put(ctx, name, tagsSetting, keyspace.Pairs(tags).Encode())
}

// Ownership returns a bucket's ownership controls, which decide only whether it may have an ACL.
func (s *Store) Ownership(ctx context.Context, name string) (types.ObjectOwnership, error) {
	_, value, err := s.read(ctx, name, ownershipSetting)
	switch string(value) {
	case "":
		return types.ObjectOwnershipBucketOwnerEnforced, err
	case noOwnership:
		return "", s3err.GetBucketErr(s3err.ErrOwnershipControlsNotFound, name)
	}
	return types.ObjectOwnership(value), nil
}

// PutOwnership is like Put for a bucket's ownership controls. An empty value removes them.
func (s *Store) PutOwnership(ctx context.Context, name string, ownership types.ObjectOwnership) error {
	if ownership == "" {
		ownership = noOwnership
	}
	return s.Put(ctx, name, ownershipSetting, []byte(ownership))
}
