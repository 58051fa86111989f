package merge

import (
	"testing"

	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/perm"
)

func TestCommonPermissions(t *testing.T) {
	dir := func(mode, uid, gid uint32) *repl.Permissions {
		return &repl.Permissions{Mode: mode, UID: uid, GID: gid}
	}
	withACL := func(mode, uid, grant uint32) *repl.Permissions {
		acl := perm.UserACL(mode, uid, grant)
		acl.Chmod(mode)
		return &repl.Permissions{Mode: mode, UID: 1, GID: 1, AccessACL: acl.Encode()}
	}
	withDefault := func(acl perm.ACL) *repl.Permissions {
		return &repl.Permissions{Mode: 0o755, UID: 1, GID: 1, DefaultACL: acl.Encode()}
	}
	for _, tt := range []struct {
		name                 string
		earlier, later, want *repl.Permissions
	}{
		{"same access", dir(0o755, 1, 1), dir(0o2755, 1, 2), dir(0o2755, 1, 2)},
		{"subset", dir(0o750, 1, 1), dir(0o775, 1, 1), dir(0o750, 1, 1)},
		{"intersection", dir(0o770, 1, 1), dir(0o755, 1, 1), dir(0o750, 1, 1)},
		{"sticky", dir(0o1777, 1, 1), dir(0o777, 1, 1), dir(0o1777, 1, 1)},
		{"sticky and narrower", dir(0o1777, 1, 1), dir(0o770, 1, 1), dir(0o1770, 1, 1)},
		{"owners", dir(0o755, 1, 1), dir(0o755, 2, 1), nil},
		{"root and a user", dir(0o755, 0, 0), dir(0o755, 1, 1), dir(0o755, 0, 0)},
		{"owners of open directories", dir(0o777, 1, 1), dir(0o777, 2, 2), dir(0o777, 2, 2)},
		{"owners of sticky directories", dir(0o1777, 1, 1), dir(0o1777, 2, 2), nil},
		{"groups", dir(0o750, 1, 1), dir(0o750, 1, 2), nil},
		{"excluded group", dir(0o705, 1, 1), dir(0o750, 1, 2), nil},
		{"ACL admits a user", dir(0o700, 1, 1), withACL(0o750, 5, 5), dir(0o700, 1, 1)},
		{"ACL excludes a user", withACL(0o755, 5, 0), dir(0o705, 1, 1), withACL(0o755, 5, 0)},
		{"ACLs admit different users", withACL(0o750, 5, 5), withACL(0o750, 6, 5), nil},
		{"private default ACL", withDefault(perm.ModeACL(0o700)), dir(0o755, 1, 1), withDefault(perm.ModeACL(0o700))},
		{"default ACLs admit different users", withDefault(perm.UserACL(0o700, 5, 7)), withDefault(perm.UserACL(0o700, 6, 7)), nil},
	} {
		tt.later.Version.Time = 1
		x, y := &node{registers: registers{permissions: tt.earlier}}, &node{registers: registers{permissions: tt.later}}
		for _, got := range []*repl.Permissions{commonPermissions(x, y), commonPermissions(y, x)} {
			if (got == nil) != (tt.want == nil) || got != nil && !samePermissions(got, tt.want) {
				t.Errorf("%s: got %+v, want %+v", tt.name, got, tt.want)
			}
		}
	}
}
