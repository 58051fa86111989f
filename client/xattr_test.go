package client_test

import (
	"encoding/binary"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// modeACL returns the access ACL that is equivalent to a mode.
func modeACL(mode uint16) []byte {
	b := binary.LittleEndian.AppendUint32(nil, 2)
	for i, tag := range []byte{0x01, 0x04, 0x20} {
		b = append(b, tag, 0, byte(mode>>(6-3*i)&7), 0, 0xff, 0xff, 0xff, 0xff)
	}
	return b
}

func TestTrivialACLsAreDeferred(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		c, parent := cl.mountWriteBehind(t)
		dir, err := c.Create(ctx, me, parent, "d", cfs.ModeDir|0o2700, 0, "", true)
		must(t, err)
		file := untar(t, c, dir.Ino, "f", []byte("content"))
		ops, _ := cl.countCommands()
		must(t, c.SetXattr(ctx, me, file, cfs.XattrACLAccess, modeACL(0o640), 0))
		must(t, c.SetXattr(ctx, me, dir.Ino, cfs.XattrACLAccess, modeACL(0o751), cfs.XattrKillSgid))
		must(t, c.RemoveXattr(ctx, me, dir.Ino, cfs.XattrACLDefault))
		must(t, c.SyncAll(ctx))
		f, d := cl.attr(file).Mode&cfs.ModePerm, cl.attr(dir.Ino).Mode&cfs.ModePerm
		if sent := ops(cfs.OpSetXattr) + ops(cfs.OpRemoveXattr); sent != 0 || f != 0o4640 || d != 0o751 {
			t.Errorf("modes %o and %o after %d operations", f, d, sent)
		}

		must(t, c.SetXattr(ctx, me, dir.Ino, cfs.XattrACLDefault, modeACL(0o700), 0))
		_, err = c.GetXattr(ctx, dir.Ino, cfs.XattrACLDefault)
		must(t, err)
		must(t, c.RemoveXattr(ctx, me, dir.Ino, cfs.XattrACLDefault))
		_, err = c.GetXattr(ctx, dir.Ino, cfs.XattrACLDefault)
		wantKind(t, err, cfs.NoAttr)
		wantKind(t, c.SetXattr(ctx, me, file, cfs.XattrACLAccess, modeACL(0o640)[:9], 0), cfs.Invalid)
	})
}
