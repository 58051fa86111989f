package permissions

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/test/internal/harness"
)

func nfsRefuses(err error) bool {
	return errors.Is(err, nfsclient.ErrAcces) || errors.Is(err, nfsclient.ErrPerm)
}

func (u user) nfsCred() nfsclient.Cred { return nfsclient.Cred{UID: u.id, GID: u.id, Groups: u.teams} }

// nfs3FrontEnd sends the calls that Linux would.
func nfs3FrontEnd(t *testing.T, addr string) frontEnd {
	mounted := harness.DialNFS(t, addr, "/")
	apply := func(tr *trial, path string) (err error) {
		c := nfs3Caller{mounted.As(tr.caller.nfsCred()), t.Context(), nil, mounted.Root, nfsclient.Attr{}}
		for name := range strings.SplitSeq(path+"/"+oldName, "/") {
			c.dir = c.old
			if c.old, c.attr, err = c.Lookup(c.ctx, c.dir, name); err != nil {
				return err
			}
		}
		return c.apply(tr)
	}
	return frontEnd{name: "NFSv3", lacks: []operation{opReplace}, apply: apply, refuses: nfsRefuses}
}

type nfs3Caller struct {
	*nfsclient.Client
	ctx      context.Context
	dir, old nfsclient.Handle
	attr     nfsclient.Attr // of old
}

// open checks the access to a file. Linux relies on ACCESS for that, because READ and WRITE must
// also admit an owner whose file is open, and READ a caller who runs the file.
func (c nfs3Caller) open(want uint32) error {
	granted, err := c.Access(c.ctx, c.old, want)
	if err == nil && granted != want {
		return nfsclient.ErrAcces
	}
	return err
}

// newMode returns the attributes of a new inode. The umask applies unless there is a default ACL.
func (c nfs3Caller) newMode(mode uint32) (nfsclient.SetAttr, error) {
	acls, err := c.GetACL(c.ctx, c.dir)
	if acls.Default == nil {
		mode &^= umask
	}
	if errors.Is(err, nfsclient.ProgUnavail) { // Linux then does without ACLs.
		err = nil
	}
	return nfsclient.Mode(mode), err
}

func (c nfs3Caller) apply(tr *trial) (err error) {
	const mayRead, mayModify = 0x1, 0x4
	var set nfsclient.SetAttr
	switch tr.op {
	case opRead:
		return c.open(mayRead)
	case opWrite:
		return c.open(mayModify)
	case opDelete:
		if tr.old.isDir {
			return errOf(c.Rmdir(c.ctx, c.dir, oldName))
		}
		return errOf(c.Remove(c.ctx, c.dir, oldName))
	case opRename:
		return errOf(c.Rename(c.ctx, c.dir, oldName, c.dir, newName))
	case opCreate:
		if set, err = c.newMode(0o666); err != nil {
			return err
		}
		return errOf(c.Create(c.ctx, c.dir, newName, set, true))
	case opMkdir:
		if set, err = c.newMode(0o777); err != nil {
			return err
		}
		return errOf(c.Mkdir(c.ctx, c.dir, newName, set))
	case opCopy:
		if err := c.open(mayRead); err != nil {
			return err
		}
		return c.copy()
	case opGrant:
		return c.SetACL(c.ctx, c.old, nfsclient.ACLs{Access: tr.acl})
	case opSetACL:
		acls, err := c.GetACL(c.ctx, c.old)
		if err != nil {
			return err
		}
		return c.SetACL(c.ctx, c.old, nfsclient.ACLs{Access: tr.acl, Default: acls.Default})
	case opChmod:
		set.Mode = &tr.mode
	case opAddExec:
		set.Mode = new(c.attr.Mode | 0o100)
	case opChown:
		set.UID = &tr.owner.id
	case opChgrp:
		set.GID = &tr.group
	}
	return errOf(c.SetAttr(c.ctx, c.old, set))
}

func (c nfs3Caller) copy() error {
	created, err := c.Create(c.ctx, c.dir, newName, nfsclient.Mode(0o600), true)
	if err != nil {
		return err
	}
	acls, err := c.GetACL(c.ctx, c.old)
	if err != nil {
		return err
	}
	return c.SetACL(c.ctx, created.Handle, acls)
}

func errOf[T any](_ T, err error) error { return err }
