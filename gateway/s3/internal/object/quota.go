package object

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/s3/internal/keyspace"
	"github.com/claudefs/claudefs/gateway/s3/internal/uploads"
	"github.com/claudefs/claudefs/vfs"
)

// credit is the number of bytes that a write frees by replacing a file. Both files count while the
// write is in progress, so a quota may refuse only the bytes by which the new one is larger.
type credit uint64

// storedBytes returns how much of a file counts against a quota.
func storedBytes(a *cfs.Attr) uint64 { return min(a.Size, a.Blocks*512) }

// creditFor returns the credit for replacing old, which is zero if the name is free.
func creditFor(old *cfs.Attr) credit {
	if !old.IsRegular() || old.Nlink != 1 {
		return 0
	}
	return credit(storedBytes(old))
}

// apply exempts the last bytes of a file that will have sizeBytes. The others are written first,
// and so are checked against the usage without the exempt ones.
func (c credit) apply(f *vfs.File, sizeBytes uint64) {
	if c > 0 {
		f.ExemptFromQuota(sizeBytes - min(sizeBytes, uint64(c)))
	}
}

// confirm checks the credit before a committed file in dir replaces old. If the credited file has
// been deleted meanwhile, other writes may have taken its space.
func (c credit) confirm(ctx context.Context, fs *vfs.FS, dir cfs.Ino, old *cfs.Attr) error {
	if creditFor(old) >= c {
		return nil
	}
	space, err := fs.StatfsAt(ctx, dir)
	if err == nil && space.FreeBytes == 0 {
		return cfs.E("replace object", cfs.QuotaExceeded, nil)
	}
	return err
}

// replacing returns the context in which to create the file that takes the place of old.
func replacing(ctx context.Context, old *cfs.Attr) context.Context {
	if old.IsRegular() && old.Nlink == 1 {
		return client.WithInodeExemption(ctx)
	}
	return ctx
}

// completing returns the context in which to complete an upload. The object takes the inode of the
// upload's directory, and each missing parent that of a part.
func completing(ctx context.Context, b *keyspace.Bucket, key string, parts int) (context.Context, error) {
	if parents := strings.Count(key, "/"); parents > parts {
		if path, err := b.Walk(ctx, key); err != nil || parents-path.Depth() > parts {
			return ctx, err
		}
	}
	return client.WithInodeExemption(ctx), nil
}

// futureOwner returns the owner that an object would have if the caller wrote it now.
func futureOwner(ctx context.Context, b *keyspace.Bucket, key string) uploads.Owner {
	o := uploads.Owner{UID: b.Cred.UID, GID: b.Cred.GID}
	// After an error the result may be wrong. The completion then checks the right quotas.
	path, err := b.Walk(ctx, key)
	if err != nil {
		return o
	}
	if old, err := path.Attr(ctx); err == nil && old.IsRegular() {
		if p, err := b.ReplacementPermissions(ctx, key, old, false); err == nil {
			return uploads.Owner{UID: p.UID, GID: p.GID}
		}
	}
	if dir, err := b.FS.GetAttr(ctx, path.Dir()); err == nil && dir.Mode&cfs.ModeSetgid != 0 {
		o.GID = dir.GID
	}
	return o
}

// exemptCompletion keeps the quotas that count an upload's parts from refusing its object, since
// the parts are about to go. a holds the attributes of the empty draft f.
func (s *Store) exemptCompletion(ctx context.Context, b *keyspace.Bucket, u *uploads.Upload, f *draft, a *cfs.Attr, parts []uploads.Part) error {
	owner := uploads.Owner{UID: a.UID, GID: a.GID}
	var sizeBytes, foreignBytes uint64
	for _, p := range parts {
		sizeBytes += p.Digest.SizeBytes
		if p.Owner != owner { // The quotas of the object's owner have not admitted it yet.
			foreignBytes += p.Digest.SizeBytes
		}
	}
	if a.Volume != u.Volume {
		if f.credit > 0 && uint64(f.credit) >= sizeBytes {
			return nil
		}
		// Build the object beside the parts. Naming it checks only the quotas of volumes that it enters.
		acl, err := b.DefaultACL(ctx, f.dir, a.Mode)
		if err != nil {
			return err
		}
		acl.Chmod(a.Mode)
		beside, err := u.CreatePart(ctx, owner)
		if errors.Is(err, cfs.QuotaExceeded) { // No inode is left, but the bytes may fit twice.
			return nil
		} else if err != nil {
			return err
		}
		s.closeFile(ctx, f.File)
		f.File = beside
		f.permissions = cmp.Or(f.permissions, &vfs.Permissions{UID: a.UID, GID: a.GID, ACL: acl})
	}
	f.credit = min(f.credit, credit(foreignBytes))
	f.ExemptFromQuota(foreignBytes - uint64(f.credit))
	return nil
}
