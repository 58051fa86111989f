package bucket

import (
	"context"
	"errors"

	"github.com/versity/versitygw/s3err"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/policy"
	"github.com/claudefs/claudefs/perm"
)

// privateXattr marks a bucket that is closed only because new buckets are. Its directory has an ACL
// entry for keyspace.GuestGID while its policy or S3 ACL allows something. The gateway never widens
// the permissions of another bucket, which a user or an administrator has chosen.
//
// The name is outside "trusted.s3.", because two sites do not merge directories that differ there.
const privateXattr Setting = "trusted.claudefs.private-bucket"

// guestAccess is what guests may do in a bucket's directory.
const guestAccess = perm.Read | perm.Exec

// IsGuest reports whether the caller can enter a bucket only as a guest; see keyspace.GuestGID.
func (s *Store) IsGuest(ctx context.Context, name string) (bool, error) {
	b, err := keyspace.OpenBucket(ctx, s.fs, name)
	if err != nil {
		return false, err
	}
	return b.AdmitsOnlyAsGuest(ctx)
}

// closedByDefault reports whether a bucket that the caller creates now is private by default. It
// is not if the gateway's settings or a default ACL decide its permissions.
func (s *Store) closedByDefault(ctx context.Context) (bool, error) {
	if s.cfg.ModeFromUmask {
		return false, nil
	}
	_, err := s.fs.GetXattr(ctx, cfs.Cred{}, s.fs.Root(), cfs.XattrACLDefault)
	if errors.Is(err, cfs.NoAttr) {
		return true, nil
	}
	return false, err
}

// guestACL returns the POSIX ACL of a bucket that has privateXattr, and nil for any other.
func (s *Store) guestACL(ctx context.Context, b *keyspace.Bucket) (perm.ACL, error) {
	if mark, err := s.readAt(ctx, b.Attr.Ino, privateXattr); mark == nil {
		return nil, err
	}
	return b.ACL(ctx, &b.Attr)
}

// admitGuests adds the entry for guests to a bucket that has privateXattr. It reports whether the
// bucket is still closed to them. An entry that a chmod has masked stays so.
func (s *Store) admitGuests(ctx context.Context, b *keyspace.Bucket) (closed bool, _ error) {
	acl, err := s.guestACL(ctx, b)
	if acl == nil || acl.HasGroup(keyspace.GuestGID) || b.Attr.Mode&guestAccess == guestAccess {
		return b.Attr.Mode&0o077 == 0, err
	}
	return false, s.setPOSIXACL(ctx, b, acl.WithGroup(keyspace.GuestGID, guestAccess))
}

// excludeGuests removes the entry that admitGuests has added.
func (s *Store) excludeGuests(ctx context.Context, b *keyspace.Bucket) error {
	acl, err := s.guestACL(ctx, b)
	if !acl.HasGroup(keyspace.GuestGID) {
		return err
	}
	return s.setPOSIXACL(ctx, b, acl.WithoutGroup(keyspace.GuestGID))
}

// setPOSIXACL acts as user 0, because an owner outside the group would clear the set-group-ID bit.
func (s *Store) setPOSIXACL(ctx context.Context, b *keyspace.Bucket, acl perm.ACL) error {
	return s.fs.SetXattr(ctx, cfs.Cred{}, b.Attr.Ino, cfs.XattrACLAccess, acl.Encode(), 0)
}

// PutPolicy is like Put for a bucket's policy. An Allow also admits guests.
func (s *Store) PutPolicy(ctx context.Context, name string, document []byte) error {
	b, err := s.OpenOwned(ctx, name)
	if err != nil {
		return err
	}
	if err := s.write(ctx, b.Attr.Ino, Policy, document); err != nil {
		return err
	}
	if policy.Allows(document) {
		_, err := s.admitGuests(ctx, b)
		return err
	}
	if grants, err := s.readAt(ctx, b.Attr.Ino, grantsSetting); grants != nil || err != nil {
		return err
	}
	return s.excludeGuests(ctx, b)
}

// PutACL is like Put for an ACL in versitygw's encoding. An ACL that names only the owner also
// closes the directory to other users. Any other admits guests, or is refused if it cannot.
func (s *Store) PutACL(ctx context.Context, name string, acl []byte) error {
	grants, err := encodeGrants(acl)
	if err != nil {
		return err
	}
	b, err := s.OpenOwned(ctx, name)
	if err != nil {
		return err
	}
	if grants != nil {
		return s.grant(ctx, b, grants)
	}
	if err := s.write(ctx, b.Attr.Ino, grantsSetting, nil); err != nil {
		return err
	}
	if err := s.excludeGuests(ctx, b); err != nil {
		return err
	}
	return b.MakePrivate(ctx, b.Attr.Ino)
}

// grant stores the result of encodeGrants, which is not nil.
func (s *Store) grant(ctx context.Context, b *keyspace.Bucket, grants []byte) error {
	closed, err := s.admitGuests(ctx, b)
	if err != nil {
		return err
	}
	if closed {
		refusal := s3err.GetAPIError(s3err.ErrNotImplemented)
		refusal.Description = "An ACL cannot open a bucket whose directory is closed to other users. Use chmod before you set the ACL."
		return refusal
	}
	return s.write(ctx, b.Attr.Ino, grantsSetting, grants)
}
