package export

import (
	"context"

	"github.com/claudefs/claudefs/cfs"
)

// The classes of a mode's permission bits.
const ownerExec, groupBits, otherBits = 0o100, 0o070, 0o007

// SetAttr sets attributes for a client that has seen the mode of vfs.FS.PlainMode.
func (o Object) SetAttr(ctx context.Context, cred cfs.Cred, ch Change) (cfs.Attr, error) {
	if ch.Mask&cfs.SetMode != 0 {
		a, err := o.FS.GetAttr(ctx, o.Ino)
		if err != nil {
			return a, err
		}
		shown, err := o.FS.PlainMode(ctx, &a)
		if err != nil {
			return a, err
		}
		if keepsMask(shown&cfs.ModePerm, ch.To.Mode) {
			ch.To.Mode = ch.To.Mode&^groupBits | a.Mode&groupBits
		}
	}
	return o.FS.SetAttr(ctx, cred, o.Ino, ch.Mask, ch.To)
}

// keepsMask reports whether a chmod leaves the mask of an ACL alone. A client that runs "chmod u+x"
// sends back the group bits that it was shown, which may be fewer than the mask has.
func keepsMask(shown, asked uint32) bool {
	onlyAddsExec := asked != shown && asked == shown|ownerExec
	if asked&(groupBits|otherBits) == 0 {
		return onlyAddsExec
	}
	return asked&groupBits == shown&groupBits
}
