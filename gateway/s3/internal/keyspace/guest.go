package keyspace

import (
	"context"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

// GuestGID is the group through which a guest enters a bucket. A guest is a caller whom only the
// bucket's policy or S3 ACL admits. No user of a mount is in this group, so sharing one prefix does
// not expose the others there. The ID map between two sites leaves IDs from 2^31 unchanged.
const GuestGID = 1<<32 - 3

// AnonymousCred returns the credentials of a caller without a key, who is a guest everywhere.
func AnonymousCred(umask uint32) cfs.Cred {
	return asGuest(cfs.Cred{UID: vfs.Nobody, GID: vfs.Nobody, Umask: umask})
}

func asGuest(cred cfs.Cred) cfs.Cred {
	cred.Groups = append(slices.Clip(cred.Groups), GuestGID)
	return cred
}

type guestKey struct{ bucket string }

// WithGuest returns a context in which OpenBucket adds GuestGID to the caller's groups for one
// bucket. The request must be refused unless that bucket's policy or S3 ACL allows it.
func WithGuest(ctx context.Context, bucket string) context.Context {
	return context.WithValue(ctx, guestKey{bucket}, true)
}

// AdmitsOnlyAsGuest reports whether the caller needs GuestGID to enter the bucket.
func (b *Bucket) AdmitsOnlyAsGuest(ctx context.Context) (bool, error) {
	if perm.ActsAsOwner(b.Cred, &b.Attr) {
		return false, nil
	}
	acl, err := b.ACL(ctx, &b.Attr)
	if IsMissing(err) {
		return false, nil // The request itself reports that the bucket was deleted.
	} else if err != nil {
		return false, err
	}
	return !perm.Allowed(b.Cred, &b.Attr, acl, perm.Exec) && perm.Allowed(asGuest(b.Cred), &b.Attr, acl, perm.Exec), nil
}
