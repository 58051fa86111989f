package permissions

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// mountFrontEnd is the reference.
func mountFrontEnd(point string) frontEnd {
	apply := func(tr *trial, dir string) error {
		old, fresh := filepath.Join(point, dir, oldName), filepath.Join(point, dir, newName)
		return tr.caller.run(umask, func() error { return applyLocally(tr, old, fresh) })
	}
	return frontEnd{name: "mount", apply: apply, refuses: func(err error) bool { return errors.Is(err, os.ErrPermission) }}
}

func applyLocally(tr *trial, old, fresh string) error {
	open := func(path string, flags int) error {
		return harness.WithFile(path, flags, func(*os.File) error { return nil })
	}
	var st unix.Stat_t
	if err := unix.Stat(old, &st); err != nil {
		return err
	}
	switch tr.op {
	case opRead:
		return open(old, os.O_RDONLY)
	case opWrite:
		return open(old, os.O_WRONLY)
	case opReplace:
		if open(old, os.O_WRONLY) == nil {
			return nil
		}
		if err := os.Remove(old); err != nil {
			return err
		}
		return os.WriteFile(old, nil, 0o600)
	case opDelete:
		return os.Remove(old)
	case opRename:
		return unix.Rename(old, fresh)
	case opCreate:
		return os.WriteFile(fresh, nil, 0o666)
	case opMkdir:
		return os.Mkdir(fresh, 0o777)
	case opCopy:
		if err := open(old, os.O_RDONLY); err != nil {
			return err
		}
		if err := os.WriteFile(fresh, nil, 0o600); err != nil {
			return err
		}
		return unix.Setxattr(fresh, cfs.XattrACLAccess, posixcheck.ACLBytes(tr.old.access...), 0)
	case opChmod:
		return unix.Chmod(old, tr.mode)
	case opAddExec:
		return unix.Chmod(old, st.Mode|perm.Exec<<6)
	case opSetACL, opGrant:
		if tr.op == opGrant && tr.old.defaults != nil {
			if err := unix.Removexattr(old, cfs.XattrACLDefault); err != nil {
				return err
			}
		}
		return unix.Setxattr(old, cfs.XattrACLAccess, posixcheck.ACLBytes(tr.acl...), 0)
	case opChown:
		return os.Chown(old, int(tr.owner.id), -1)
	case opChgrp:
		return os.Chown(old, -1, int(tr.group))
	}
	return errors.ErrUnsupported
}
