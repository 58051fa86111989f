package provision

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	mathrand "math/rand/v2"
	"regexp"
	"strings"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// The owners of a controller's locks.
const (
	presenceLockOwner = 1 + iota
	probeLockOwner
)

// owner identifies the controller that began a build or a deletion.
type owner struct {
	site       uint32 // a hash of the cluster's identity, which differs between paired sites
	controller uint32 // random for each process
}

func newOwner(cluster cfs.UUID) owner {
	return owner{crc32.ChecksumIEEE(cluster[:]), mathrand.Uint32()}
}

// uniqueName returns a name for the staging directory or the trash.
func (o owner) uniqueName(volume string) string {
	return fmt.Sprintf("%s@%08x-%08x-%.8s", volume, o.site, o.controller, rand.Text())
}

var ownedName = regexp.MustCompile(`^[^@]+@([0-9a-f]{8})-([0-9a-f]{8})-[A-Z2-7]{8}$`)

// ownerOf is the inverse of uniqueName. It returns false for the names of release 0.3.0.
func ownerOf(name string) (owner, bool) {
	match := ownedName.FindStringSubmatch(name)
	if match == nil {
		return owner{}, false
	}
	ids, _ := hex.DecodeString(match[1] + match[2]) // The pattern admits only digits.
	return owner{binary.BigEndian.Uint32(ids), binary.BigEndian.Uint32(ids[4:])}, true
}

// lock returns the lock on the root directory that shows that the controller is running.
func (o owner) lock(holder uint64) cfs.Lock {
	at := uint64(o.controller)
	return cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, Owner: holder, Start: at, End: at}
}

// ownership decides what this controller's collector may remove.
type ownership struct {
	self  owner
	fs    *client.Client
	admin *admin.Client
}

// announce takes the controller's lock, which lasts as long as its session. Each build calls it
// first, because the session may be a new one.
func (o ownership) announce(ctx context.Context) error {
	err := o.fs.SetLock(ctx, cfs.RootIno, o.self.lock(presenceLockOwner), true)
	if errors.Is(err, cfs.NoSession) { // It only reports the loss of the earlier lock.
		err = o.fs.SetLock(ctx, cfs.RootIno, o.self.lock(presenceLockOwner), true)
	}
	return err
}

// otherIsRunning reports whether a name belongs to another controller of this site that still has
// its session. Trying the lock, unlike testing it, ends the session of one that has crashed.
func (o ownership) otherIsRunning(ctx context.Context, name string) (bool, error) {
	other, ok := ownerOf(name)
	if !ok || other == o.self {
		return false, nil
	}
	err := o.fs.SetLock(ctx, cfs.RootIno, other.lock(probeLockOwner), false)
	if errors.Is(err, cfs.Locked) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	return false, o.fs.ReleaseOwner(ctx, cfs.RootIno, cfs.LockPosix, probeLockOwner)
}

// isLocal reports whether no other site can have begun or completed an entry.
func (o ownership) isLocal(ctx context.Context, name string) (bool, error) {
	if began, ok := ownerOf(name); ok && began.site == o.self.site {
		return true, nil
	}
	status, err := o.admin.ReplicationStatus(ctx)
	return err == nil && status.State == admin.ReplicationUnpaired, err
}

// mayPurge reports whether this site is to purge an entry of the trash.
func (o ownership) mayPurge(ctx context.Context, name string) (bool, error) {
	// Release 0.3.0 named a deleted volume NAME@RANDOM. With a second "@", the entry is a build that
	// its collector took, and that the other site may have completed.
	if _, ok := ownerOf(name); !ok && strings.Count(name, "@") == 1 {
		return true, nil
	}
	return o.isLocal(ctx, name)
}
