package merge

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/perm"
)

const (
	// maxComparedIDs bounds the users and groups of two different ACLs that are compared.
	maxComparedIDs = 32
	// unnamedID is a user or group that no ACL can name.
	unnamedID = ^uint32(0)
	allAccess = perm.Read | perm.Write | perm.Exec
)

// commonPermissions returns permissions under which two directories can merge without widening
// access to the entries of either, or nil. It prefers those that were written last.
func commonPermissions(x, y *node) *repl.Permissions {
	if !maps.Equal(x.accessXattrs(), y.accessXattrs()) {
		return nil
	}
	later, earlier := x.permissions, y.permissions
	if repl.Compare(later.Version, earlier.Version) < 0 {
		later, earlier = earlier, later
	}
	candidates := []*repl.Permissions{later, earlier}
	if later.UID == earlier.UID && later.GID == earlier.GID && len(later.AccessACL) == 0 {
		both := *later
		both.Mode = later.Mode&^(0o777&^earlier.Mode) | earlier.Mode&cfs.ModeSticky
		candidates = append(candidates, &both)
	}
	for _, p := range candidates {
		if !widens(p, later) && !widens(p, earlier) {
			return p
		}
	}
	return nil
}

// controlsAccess reports whether an extended attribute may hold access rules that the planner
// cannot compare, such as a security label or a bucket policy.
func controlsAccess(name string) bool {
	if setting, ok := strings.CutPrefix(name, "trusted.s3."); ok {
		return setting != "implicit" && setting != "tags"
	}
	return strings.HasPrefix(name, "security.") || strings.HasPrefix(name, "system.")
}

// accessXattrs returns the values of the extended attributes that control access.
func (n *node) accessXattrs() map[string]string {
	values := map[string]string{}
	for name, x := range n.allXattrs() {
		if !x.Removed && controlsAccess(name) {
			values[name] = string(x.Value)
		}
	}
	return values
}

// accessChanged returns when each site last changed the access rules of an inode.
func (n *node) accessChanged() [2]uint64 {
	seen := n.permissions.Version.Seen
	for name, x := range n.allXattrs() {
		if controlsAccess(name) {
			seen = repl.Join(seen, x.Version.Seen)
		}
	}
	return seen
}

func samePermissions(p, q *repl.Permissions) bool {
	return p.Mode == q.Mode && p.UID == q.UID && p.GID == q.GID &&
		bytes.Equal(p.AccessACL, q.AccessACL) && bytes.Equal(p.DefaultACL, q.DefaultACL)
}

// widens reports whether a directory with the permissions p may grant more than one with old. The
// mode stands in for a missing default ACL, because the umask is unknown.
func widens(p, old *repl.Permissions) bool {
	if samePermissions(p, old) {
		return false
	}
	return rulesOf(p, p.AccessACL).exceed(rulesOf(old, old.AccessACL)) ||
		!bytes.Equal(p.DefaultACL, old.DefaultACL) && rulesOf(p, p.DefaultACL).exceed(rulesOf(old, old.DefaultACL))
}

// rules are the input of a permission check on a directory.
type rules struct {
	cfs.Attr
	acl perm.ACL
}

func rulesOf(p *repl.Permissions, acl []byte) *rules {
	r := &rules{Attr: cfs.Attr{Mode: p.Mode, UID: p.UID, GID: p.GID}}
	if r.acl, _ = perm.ParseACL(acl); r.acl != nil {
		r.Mode = r.Mode&^0o777 | r.acl.Mode()
	}
	return r
}

// exceed reports whether r may grant any caller more than old does. Callers with two groups cover
// all cases: one group that r admits, and one that old excludes.
func (r *rules) exceed(old *rules) bool {
	users := map[uint32]bool{unnamedID: true, r.UID: true}
	groups := map[uint32]bool{unnamedID: true, r.GID: true, old.GID: true}
	collect := func(ids map[uint32]bool) func(uint32) (uint32, bool) {
		return func(id uint32) (uint32, bool) {
			ids[id] = true
			return id, true
		}
	}
	slices.Concat(r.acl, old.acl).MapIDs(collect(users), collect(groups))
	if len(users)+len(groups) > maxComparedIDs {
		return true
	}
	for uid := range users {
		for first := range groups {
			for second := range groups {
				if cred := (cfs.Cred{UID: uid, GID: first, Groups: []uint32{second}}); r.rights(cred)&^old.rights(cred) != 0 {
					return true
				}
			}
		}
	}
	return false
}

// rights returns a bit for each combination of permissions that a caller has. Bit 0 is the right
// to remove the entries of other users. The owner has all rights, since it can change the mode.
func (r *rules) rights(cred cfs.Cred) (set uint8) {
	if perm.ActsAsOwner(cred, &r.Attr) {
		return ^set
	}
	for want := uint32(1); want <= allAccess; want++ {
		if perm.Allowed(cred, &r.Attr, r.acl, want) {
			set |= 1 << want
		}
	}
	if perm.CheckRemove(cred, &r.Attr, r.acl, &cfs.Attr{}) == cfs.KindOK {
		set |= 1
	}
	return set
}
