package permissions

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// A trial's directory holds the entry oldName. Changes that add a name use newName.
const oldName, newName = "old", "new"

// umask is that of every front end.
const umask = 0o022

// operation is a kind of change.
type operation string

const (
	opRead    operation = "read"
	opWrite   operation = "write"   // in place
	opReplace operation = "replace" // in place, or else by a new file
	opDelete  operation = "delete"
	opRename  operation = "rename"
	opCreate  operation = "create"
	opMkdir   operation = "mkdir"
	opCopy    operation = "copy" // with the permissions, as by cp -p or sed -i
	opChmod   operation = "chmod"
	opAddExec operation = "chmod u+x"
	opSetACL  operation = "setfacl"
	opGrant   operation = "grant" // replaces both ACLs by one that Windows can express
	opChown   operation = "chown"
	opChgrp   operation = "chgrp"
)

var (
	fileOperations = []operation{opRead, opWrite, opReplace, opCopy}
	operations     = append([]operation{opDelete, opRename, opCreate, opMkdir, opChmod, opAddExec, opSetACL, opGrant, opChown, opChgrp}, fileOperations...)
)

// The tags of ACL entries.
const tagOwner, tagUser, tagOwningGroup, tagGroup, tagMask, tagOther = 1, 2, 4, 8, 16, 32

// acl holds the tag, permissions and ID of each entry.
type acl [][3]uint32

func (a acl) parsed() perm.ACL {
	parsed, _ := perm.ParseACL(posixcheck.ACLBytes(a...))
	return parsed
}

// inode describes a file or directory.
type inode struct {
	uid, gid         uint32
	special          uint32 // set-group-ID and sticky bits
	access, defaults acl
	isDir            bool
}

// hasMask reports whether the inode has more than a mode.
func (n *inode) hasMask() bool { return !n.access.parsed().IsMode() }

// trial is a directory and an attempt to change something in it.
type trial struct {
	dir, old inode
	caller   user
	op       operation
	// The arguments.
	mode  uint32
	acl   acl
	owner user
	group uint32
}

func (tr *trial) String() string {
	return fmt.Sprintf("user %d: %s (mode %o, ACL %v, owner %d, group %d)\n  directory: %v\n  entry: %v",
		tr.caller.id, tr.op, tr.mode, tr.acl, tr.owner.id, tr.group, &tr.dir, &tr.old)
}

func (n *inode) String() string {
	return fmt.Sprintf("%d:%d, directory %t, special bits %o, ACL %v, default %v", n.uid, n.gid, n.isDir, n.special, n.access, n.defaults)
}

// String returns the short form of getfacl(1), with octal permissions.
func (a acl) String() string {
	var entries []string
	for _, e := range a {
		class := map[uint32]string{
			tagOwner: "u:", tagUser: fmt.Sprint("u:", e[2]), tagOwningGroup: "g:", tagGroup: fmt.Sprint("g:", e[2]), tagMask: "m:", tagOther: "o:",
		}[e[0]]
		entries = append(entries, fmt.Sprint(class, ":", e[1]))
	}
	return "[" + strings.Join(entries, " ") + "]"
}

func (u user) cred() cfs.Cred { return cfs.Cred{UID: u.id, GID: u.id, Groups: u.teams} }

func (n *inode) attr() *cfs.Attr {
	return &cfs.Attr{UID: n.uid, GID: n.gid, Mode: n.special | n.access.parsed().Mode()}
}

// mayDelete reports whether the caller may remove the entry.
func (tr *trial) mayDelete() bool {
	return perm.CheckRemove(tr.caller.cred(), tr.dir.attr(), tr.dir.access.parsed(), tr.old.attr()) == cfs.KindOK
}

// may reports whether the caller has permissions on an inode.
func (tr *trial) may(n *inode, want uint32) bool {
	return perm.Allowed(tr.caller.cred(), n.attr(), n.access.parsed(), want)
}

// randomBits favors wide permissions, because most changes would otherwise be refused.
func randomBits(r *rand.Rand) uint32 { return harness.OneOf(r, 7, 7, 7, 6, 5, 0, r.Uint32N(8)) }

func randomACL(r *rand.Rand) acl {
	a := acl{{tagOwner, randomBits(r)}, {tagOwningGroup, randomBits(r)}, {tagOther, randomBits(r)}}
	if r.IntN(2) == 0 {
		a = append(a, [3]uint32{tagMask, randomBits(r)}, [3]uint32{tagGroup, randomBits(r), harness.OneOf(r, groups...)})
		if r.IntN(2) == 0 {
			a = append(a, [3]uint32{tagUser, randomBits(r), harness.OneOf(r, users...).id})
		}
	}
	slices.SortFunc(a, func(x, y [3]uint32) int { return int(x[0]) - int(y[0]) })
	return a
}

// randomGrants returns an ACL in which each class has at least the permissions of the next.
func randomGrants(r *rand.Rand) acl {
	other := harness.OneOf[uint32](r, 0, 4, 5)
	group := other | harness.OneOf[uint32](r, 0, 4, 6)
	named := group | harness.OneOf[uint32](r, 4, 6, 7)
	return acl{{tagOwner, 7}, {tagUser, named, harness.OneOf(r, users...).id}, {tagOwningGroup, group}, {tagMask, 7}, {tagOther, other}}
}

func randomTrial(r *rand.Rand, op operation) *trial {
	caller := harness.OneOf(r, users...)
	if r.IntN(12) == 0 {
		caller = root
	}
	someone := func() user { return harness.OneOf(r, caller, root, harness.OneOf(r, users...)) }
	randomInode := func(isDir bool) inode {
		n := inode{uid: someone().id, gid: harness.OneOf(r, groups...), access: randomACL(r), isDir: isDir}
		if isDir {
			n.special = harness.OneOf[uint32](r, 0, cfs.ModeSticky, cfs.ModeSetgid)
			n.defaults = harness.OneOf(r, nil, randomACL(r))
		}
		return n
	}
	tr := &trial{caller: caller, op: op, dir: randomInode(true), owner: someone(), group: harness.OneOf(r, groups...)}
	tr.old = randomInode(!slices.Contains(fileOperations, op) && r.IntN(3) == 0)
	shown := tr.old.access.parsed().PlainMode()
	tr.mode = harness.OneOf(r, 0o600, 0o700, 0o644, r.Uint32N(0o1000), r.Uint32N(0o1000)&^0o070|shown&0o070, shown)
	if tr.acl = randomACL(r); op == opGrant {
		tr.acl = randomGrants(r)
	}
	return tr
}

// build creates the trial's directory at path.
func (tr *trial) build(t *testing.T, path string) {
	t.Helper()
	old := filepath.Join(path, oldName)
	must(t, os.Mkdir(path, 0))
	if tr.old.isDir {
		must(t, os.Mkdir(old, 0))
	} else {
		must(t, os.WriteFile(old, []byte("data"), 0))
	}
	for path, n := range map[string]inode{path: tr.dir, old: tr.old} {
		must(t, errors.Join(os.Chown(path, int(n.uid), int(n.gid)), unix.Chmod(path, n.special)))
		must(t, unix.Setxattr(path, cfs.XattrACLAccess, posixcheck.ACLBytes(n.access...), 0))
		if n.defaults != nil {
			must(t, unix.Setxattr(path, cfs.XattrACLDefault, posixcheck.ACLBytes(n.defaults...), 0))
		}
	}
}

// rights lists what the users can do in a directory through a mount. In each subdirectory it first
// creates files with two umasks, which show the effects of a default ACL and of set-group-ID.
func rights(t *testing.T, dir string) (list []string) {
	t.Helper()
	names := []string{oldName, newName}
	for _, sub := range []string{oldName, newName} {
		for name, umask := range map[string]int{sub + "/private": 0o077, sub + "/shared": 0o007} {
			err := root.run(umask, func() error { return os.WriteFile(filepath.Join(dir, name), nil, 0o666) })
			if err == nil {
				names = append(names, name)
			} else if !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ENOTDIR) {
				t.Fatal(err)
			}
		}
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		if _, err := os.Lstat(path); errors.Is(err, unix.ENOENT) {
			continue
		}
		file, parent := posixcheck.Stat(t, path), posixcheck.Stat(t, filepath.Dir(path))
		for _, u := range users {
			must(t, u.run(umask, func() error {
				can := func(path string, mode uint32) bool {
					return unix.Faccessat2(unix.AT_FDCWD, path, mode, unix.AT_EACCESS) == nil
				}
				stickyAllows := parent.Mode&unix.S_ISVTX == 0 || u.id == file.Uid || u.id == parent.Uid
				for right, has := range map[string]bool{
					"read": can(path, unix.R_OK), "write": can(path, unix.W_OK), "chmod": u.id == file.Uid,
					"delete": stickyAllows && can(filepath.Dir(path), unix.W_OK|unix.X_OK),
				} {
					if has {
						list = append(list, fmt.Sprintf("%d may %s %s", u.id, right, name))
					}
				}
				return nil
			}))
		}
	}
	slices.Sort(list)
	return list
}
