package export

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// groupBits are the bits of a mode that hold the mask of an ACL.
const groupBits = 0o070

// SetAttr sets attributes for a client that has seen the mode of vfs.FS.PlainMode.
func (o Object) SetAttr(ctx context.Context, cred cfs.Cred, ch Change) (cfs.Attr, error) {
	if err := o.CheckChmod(ctx, cred, ch); err != nil {
		return cfs.Attr{}, err
	}
	return o.FS.SetAttr(ctx, cred, o.Ino, ch.Mask, ch.To)
}

// CheckChmod returns an error of kind cfs.Permission if the change has an ambiguous mode.
func (o Object) CheckChmod(ctx context.Context, cred cfs.Cred, ch Change) error {
	if ch.Mask&cfs.SetMode == 0 {
		return nil
	}
	a, err := o.FS.GetAttr(ctx, o.Ino)
	if err != nil {
		return err
	}
	shown, err := o.FS.PlainMode(ctx, &a)
	if err != nil || !isAmbiguous(a.Mode, shown, ch.To.Mode) {
		return err
	}
	// An empty change has no effect, but gives a read-only export or a snapshot its own error.
	if _, err := o.FS.SetAttr(ctx, cred, o.Ino, 0, cfs.Attr{}); err != nil {
		return err
	}
	return cfs.Errorf("set attributes", cfs.Permission,
		"mode %04o may or may not be meant to reduce the ACL's mask: use setfacl, or chmod on a mount", ch.To.Mode)
}

// isAmbiguous reports whether a chmod only adds to the mode shown, and nothing for the group,
// although it would reduce the mask of an ACL.
//
// A client sends a whole mode, so for a team's file that is shown as 0600, "chmod u+x" and
// "chmod 700" are the same request. The first must keep the mask, and the second must clear it.
// Any other request takes effect as on a mount: refusing one that removes a permission would leave
// that permission, and programs that copy files repeat the mode shown.
func isAmbiguous(stored, shown, asked uint32) bool {
	added, removed := asked&^shown&cfs.ModePerm, shown&^asked&cfs.ModePerm
	onlyAdds := added != 0 && removed == 0
	reducesMask := stored&^asked&groupBits != 0
	return onlyAdds && added&groupBits == 0 && reducesMask
}
