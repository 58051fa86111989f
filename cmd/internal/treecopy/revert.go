package treecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/perm"
)

const (
	// maxRevertedLinks bounds the names of a file that Revert replaces. One command has two
	// operations for each name, and a few others.
	maxRevertedLinks = maxCommandOps/2 - 4
	// holeBytes is the size of the blocks of zeros that Revert leaves as holes.
	holeBytes = 64 << 10
)

// ErrNotLost means that all data of a file is readable again.
var ErrNotLost = errors.New("it is no longer lost")

// Version is an earlier content of a file.
type Version struct {
	Data      io.ReaderAt
	SizeBytes uint64
	MtimeNS   int64
}

// reversion is one run of Revert.
type reversion struct {
	*Repairer
	f         *LostFile
	dirs      []cfs.Ino    // of f.Paths
	lost      []cfs.Extent // the unreadable rows
	lostBytes uint64
	savedName string // in dirs[0], or empty if all of the file is lost
}

// Revert replaces a lost file by an earlier version. One command gives all its names to a new inode
// with the present owner, mode and extended attributes.
//
// Unless all of it is lost, the old inode stays beside the first path, with holes in place of the
// lost ranges. It thus keeps its permissions, and the writes of programs that have it open. Revert
// returns its path, even with an error.
func (r *Repairer) Revert(ctx context.Context, f *LostFile, to Version) (saved string, err error) {
	v := &reversion{Repairer: r, f: f}
	if err := v.prepare(ctx); err != nil {
		return "", err
	}
	reply, err := r.submit(ctx, cfs.Op{
		Kind: cfs.OpCreate, Dir: v.dirs[0], Hold: true, KeepSize: v.savedName == "",
		Attr: cfs.Attr{Mode: cfs.ModeRegular, UID: f.Attr.UID, GID: f.Attr.GID},
	})
	if err != nil {
		return "", err
	}
	fresh := reply.Results[0].Attr.Ino
	if err = v.fill(ctx, fresh, to); err == nil {
		err = v.publish(ctx, fresh, to)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_, _ = r.submit(ctx, cfs.Op{Kind: cfs.OpRelease, Ino: fresh}) // Close frees it otherwise.
		return "", err
	}
	if v.savedName == "" {
		return "", nil
	}
	for len(v.lost) > 0 && err == nil {
		_, err = r.submit(ctx, v.punchOp())
	}
	return path.Join(path.Dir(f.Paths[0]), v.savedName), err
}

// prepare finds the file's directories and its unreadable rows.
func (v *reversion) prepare(ctx context.Context) error {
	if len(v.f.Paths) > maxRevertedLinks {
		return cfs.Errorf("", cfs.Unsupported, "it has more than %d hard links, which cannot be replaced in one step", maxRevertedLinks)
	}
	for _, name := range v.f.Paths {
		dir, err := v.findDir(ctx, path.Dir(name))
		if err != nil {
			return err
		} else if dir == nil {
			return errChangedMeanwhile
		}
		v.dirs = append(v.dirs, dir.Ino)
	}
	rows, err := v.listedRows(ctx, v.f)
	if err != nil {
		return err
	}
	// The list may be hours old. Since then drives may have returned, or the user may have written
	// the file again, so only a failed read proves that a row holds nothing.
	var buf []byte
	for _, x := range rows {
		buf = slices.Grow(buf[:0], int(x.Len))[:x.Len]
		if err := v.s.Read(ctx, []cfs.Extent{x}, buf); errors.Is(err, cfs.IO) || errors.Is(err, cfs.Corrupt) {
			v.lost, v.lostBytes = append(v.lost, x), v.lostBytes+v.f.visibleBytes(x)
		} else if err != nil {
			return err
		}
	}
	if len(v.lost) == 0 {
		return ErrNotLost
	}
	if v.lostBytes < v.f.Attr.Size {
		v.savedName = savedName(path.Base(v.f.Paths[0]), v.f.Attr.Gen)
	}
	return nil
}

// savedName returns the name for the readable data of a file.
func savedName(name string, gen uint64) string {
	suffix := fmt.Sprint(".partial-", gen)
	if room := cfs.MaxName - len(suffix); len(name) > room {
		name = strings.ToValidUTF8(name[:room], "")
	}
	return name + suffix
}

// fill writes a version to a new inode.
func (v *reversion) fill(ctx context.Context, fresh cfs.Ino, from Version) error {
	// The lost bytes are about to be freed, so quotas apply only to the rest.
	growth := from.SizeBytes - min(from.SizeBytes, v.lostBytes)
	buf, zeros := make([]byte, min(from.SizeBytes, client.MaxPut)), make([]byte, holeBytes)
	for off := uint64(0); off < from.SizeBytes; {
		op, end := cfs.Op{Kind: cfs.OpWrite, Ino: fresh, CheckQuota: off < growth}, from.SizeBytes
		if op.CheckQuota {
			end = growth
		}
		chunk := buf[:min(uint64(len(buf)), end-off)]
		if err := readFull(from.Data, chunk, off); err != nil {
			return err
		}
		var spans []cfs.Extent
		data := buf[:0]
		for block := range slices.Chunk(chunk, holeBytes) {
			switch last := len(spans) - 1; {
			case bytes.Equal(block, zeros[:len(block)]):
			case last >= 0 && spans[last].End() == off:
				spans[last].Len, data = spans[last].Len+uint64(len(block)), append(data, block...)
			default:
				spans, data = append(spans, cfs.Extent{Off: off, Len: uint64(len(block))}), append(data, block...)
			}
			off += uint64(len(block))
		}
		if len(data) == 0 {
			continue
		}
		if err := v.store(ctx, op, data, spans); err != nil {
			return err
		}
	}
	return nil
}

// publish gives the new inode the attributes and the names of the old one.
func (v *reversion) publish(ctx context.Context, fresh cfs.Ino, version Version) error {
	old, err := v.s.stat(ctx, v.f.Attr.Ino, "")
	if err != nil {
		return err
	}
	if !v.f.matches(&old.Attr) || int(old.Nlink) != len(v.f.Paths) {
		return errChangedMeanwhile
	}
	d, err := v.s.details(ctx, old)
	if err != nil {
		return err
	}
	// The digest and the capabilities were given to other content.
	d.digest, d.xattrs = nil, slices.DeleteFunc(d.xattrs, func(x cfs.Xattr) bool { return x.Name == perm.CapabilityXattr })
	attrs := *old
	attrs.Size, attrs.MtimeNS = version.SizeBytes, version.MtimeNS
	b := batch{s: v.s}
	b.add(ctx, step{path: v.f.Paths[0], ops: attrOps(fresh, &attrs, d, []cfs.Xattr{{Name: cfs.XattrACLAccess}})})
	if err := b.flush(ctx); err != nil {
		return err
	}
	// The swap fails if a lost row has been overwritten, and the write if the file has grown. The
	// write also drops the digest and the set-ID bits of the incomplete file.
	atEnd := cfs.Op{
		Kind: cfs.OpWrite, Ino: old.Ino, Extents: []cfs.Extent{{Off: old.Size, Len: 1}}, KeepSize: true,
		Mask: cfs.SetKillPriv, Attr: cfs.Attr{MtimeNS: old.MtimeNS},
	}
	ops.MarkAppend(&atEnd)
	command := []cfs.Op{v.punchOp(), atEnd}
	if v.savedName != "" {
		command = append(command, cfs.Op{Kind: cfs.OpLink, Ino: old.Ino, Dir: v.dirs[0], Name: v.savedName})
	}
	for i, name := range v.f.Paths {
		command = append(command,
			cfs.Op{Kind: cfs.OpUnlink, Ino: old.Ino, Dir: v.dirs[i], Name: path.Base(name)},
			cfs.Op{Kind: cfs.OpLink, Ino: fresh, Dir: v.dirs[i], Name: path.Base(name)})
	}
	_, err = v.submit(ctx, command...)
	return err
}

// punchOp returns the operation that replaces the next lost rows by holes, and consumes them.
func (v *reversion) punchOp() cfs.Op {
	op := cfs.Op{Kind: cfs.OpSwap, Ino: v.f.Attr.Ino, Expect: v.lost[:min(len(v.lost), maxSwapRows)]}
	for _, x := range op.Expect {
		op.Extents = append(op.Extents, cfs.Extent{Off: x.Off, Len: x.Len})
	}
	v.lost = v.lost[len(op.Expect):]
	return op
}
