package client

import (
	"context"
	"errors"
	"slices"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/dirty"
	"github.com/claudefs/claudefs/wire"
)

// MaxPublishBytes bounds the data of PublishData.
const MaxPublishBytes = 1 << 20

// NewFile describes a file for PublishData.
type NewFile struct {
	Mode uint32 // the permission bits, to which the caller's umask or a default ACL applies
	// Chown, if set, has the UID and GID that the caller gives the file, as chown(2) would.
	Chown *cfs.Attr
	Data  []byte
}

// PublishData has the effect of Tmpfile, Write and [File.Publish], but takes one command. Without a
// condition in p, it replaces any non-directory of that name.
//
// It returns cfs.Unsupported, and changes nothing, if the file needs those separate calls: below
// cfs.LevelContainment, under a grant, above MaxPublishBytes, and if storing the data meets a new
// layout, a new session, full devices or the deadline of ctx.
func (c *Client) PublishData(ctx context.Context, cred cfs.Cred, dir cfs.Ino, name string, f NewFile, p Publication) error {
	const op = "publish"
	if c.maps.Current().Level < cfs.LevelContainment || c.confined() || len(f.Data) > MaxPublishBytes {
		return cfs.E(op, cfs.Unsupported, nil)
	}
	naming, err := p.ops(cfs.CreatedIno, dir, name)
	if err != nil {
		return err
	}
	session := c.sessions.Current()
	ops := []cfs.Op{{Kind: cfs.OpCreate, Dir: dir, Hold: true, Flags: cred.Umask,
		Attr: cfs.Attr{Mode: cfs.ModeRegular | f.Mode&cfs.ModePerm, UID: cred.UID, GID: cred.GID}}}
	if f.Chown != nil {
		ops = append(ops, cfs.Op{Kind: cfs.OpSetAttr, Ino: cfs.CreatedIno, Mask: cfs.SetUID | cfs.SetGID, CheckQuota: c.hasQuotas(),
			Attr: cfs.Attr{UID: f.Chown.UID, GID: f.Chown.GID}})
	}
	if len(f.Data) > 0 {
		k, err := c.storeAlone(ctx, f.Data)
		// A write can wait for space that is about to return, and for a slow link.
		if err != nil && (errors.Is(err, cfs.NoSpace) || errors.Is(ctx.Err(), context.DeadlineExceeded)) {
			return cfs.Errorf(op, cfs.Unsupported, "cannot store the data at once: %v", err)
		} else if err != nil {
			return err
		}
		// Once the session's floor has passed the stripes, a late copy of the command is refused.
		defer c.free(k)
		extents, epochs := k.Location()
		ops = append(ops, cfs.Op{Kind: cfs.OpWrite, Ino: cfs.CreatedIno, Extents: extents, Epochs: epochs, CheckQuota: c.hasQuotas()})
	}
	err = c.linkOrReplace(ctx, cred, dir, name, &p, slices.Concat(ops, naming))
	switch kind := cfs.KindOf(err); {
	case err == nil && c.hasQuotas():
		c.budgets.spendAnywhere(cfs.Room{Bytes: uint64(len(f.Data)), Inodes: 1})
	case kind == cfs.InlineFull, kind == cfs.StaleEpoch, kind == cfs.BelowFloor:
		return cfs.E(op, cfs.Unsupported, err)
	case err != nil && !wire.Transient(err) && kind != cfs.NoSession && c.sessions.Current() != session:
		return cfs.E(op, cfs.Unsupported, err) // The stripes have ended with their session.
	}
	return err
}

// storeAlone puts data as a chunk that belongs to no inode. The caller frees the chunk.
func (c *Client) storeAlone(ctx context.Context, data []byte) (_ *chunk, err error) {
	if err := c.paceWrite(ctx, len(data), Origin{}); err != nil {
		return nil, err
	}
	k := newChunk(c.sessions.Current())
	if k.slab, err = c.memory.get(ctx, len(data)); err != nil {
		return nil, err
	}
	k.Detach(append(k.slab.Bytes[:0], data...))
	if err = c.reserveFor(ctx, k); err == nil {
		err = c.putChunks(ctx, k.sess, []*dirty.Chunk{&k.Chunk})
	}
	if err != nil {
		c.free(k)
		return nil, err
	}
	return k, nil
}

// reserveFor reserves the space for a chunk that has none yet.
func (c *Client) reserveFor(ctx context.Context, k *chunk) (err error) {
	need := c.maps.Current().RawBytes(k.Len())
	var spare supplies
	defer spare.space.Release()
	for !c.sessions.Cover(&spare.space, k.sess, need) {
		spare.space.Release()
		if spare.space, err = c.sessions.Reserve(ctx, need); err != nil {
			return err
		}
		k.sess = c.sessions.Current()
	}
	k.reserved = need
	return nil
}
