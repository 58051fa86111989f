package permissions

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// smbUser is a user's connection, and the SID of the user's account.
type smbUser struct {
	*smb2client.Client
	sid smb2client.SID
}

// smbFrontEnd starts an smbd with the share that "cfs smb config" prints.
func smbFrontEnd(t *testing.T, c *cluster.Cluster, point string) frontEnd {
	ctx, spec := t.Context(), cluster.SMBSpec{Module: harness.SMBModule(t), Shares: []cluster.SMBShare{{Name: "cfs", Path: point}}}
	for _, u := range users {
		spec.Users = append(spec.Users, u.name())
	}
	server, err := c.StartSMB(ctx, "smb", spec)
	must(t, err)
	t.Cleanup(server.Kill)
	sessions := map[uint32]smbUser{}
	for _, u := range append(users, root) {
		conn, err := smb2client.Dial(ctx, server.Addr, "cfs", u.name(), server.Password)
		must(t, err)
		t.Cleanup(func() { conn.Close() })
		own := filepath.Join(point, u.name())
		must(t, errors.Join(os.WriteFile(own, nil, 0o600), os.Chown(own, int(u.id), int(u.id))))
		f, _, err := conn.OpenWith(ctx, u.name(), smb2client.ReadACL, smb2client.NoCaching)
		must(t, err)
		sid, err := f.Owner(ctx)
		must(t, errors.Join(err, f.Close(ctx)))
		sessions[u.id] = smbUser{conn, sid}
	}
	apply := func(tr *trial, dir string) error {
		conn, old, fresh := sessions[tr.caller.id], dir+"/"+oldName, dir+"/"+newName
		with := func(access smb2client.Access, fn func(*smb2client.File) error) error {
			f, _, err := conn.OpenWith(ctx, old, access, smb2client.NoCaching)
			if err != nil {
				return err
			}
			return errors.Join(fn(f), f.Close(ctx))
		}
		switch tr.op {
		case opRead:
			return with(smb2client.ReadAccess, func(f *smb2client.File) error { return errOf(f.ReadAt(ctx, make([]byte, 1), 0)) })
		case opWrite:
			return with(smb2client.WriteAccess, func(f *smb2client.File) error { return f.WriteAt(ctx, []byte("x"), 0) })
		case opDelete:
			return conn.Remove(ctx, old)
		case opRename:
			return with(smb2client.DeleteAccess, func(f *smb2client.File) error { return f.Rename(ctx, fresh) })
		case opCreate:
			return conn.WriteFile(ctx, fresh, nil)
		case opMkdir:
			return conn.Mkdir(ctx, fresh)
		case opGrant:
			return with(smb2client.WriteACL, func(f *smb2client.File) error { return f.SetACL(ctx, windowsACL(tr)...) })
		case opChown:
			return with(smb2client.WriteOwner, func(f *smb2client.File) error { return f.SetOwner(ctx, sessions[tr.owner.id].sid) })
		}
		return with(smb2client.WriteOwner, func(f *smb2client.File) error { return f.SetGroup(ctx, smb2client.UnixGroup(tr.group)) })
	}
	const accessDenied, invalidOwner smb2client.Status = 0xC0000022, 0xC000005A
	return frontEnd{
		name: "SMB", lacks: []operation{opReplace, opCopy, opChmod, opAddExec, opSetACL},
		apply: apply, refuses: func(err error) bool { return errors.Is(err, accessDenied) || errors.Is(err, invalidOwner) },
	}
}

// windowsACL translates the ACL that a trial sets.
func windowsACL(tr *trial) (grants []smb2client.Grant) {
	for _, e := range tr.acl {
		sid := map[uint32]smb2client.SID{
			tagOwner: smb2client.UnixUser(tr.old.uid), tagUser: smb2client.UnixUser(e[2]),
			tagOwningGroup: smb2client.UnixGroup(tr.old.gid), tagOther: smb2client.Everyone,
		}[e[0]]
		var access smb2client.Access
		for bit, right := range map[uint32]smb2client.Access{4: smb2client.ReadAccess, 2: smb2client.WriteAccess, 1: smb2client.ExecuteAccess} {
			if e[1]&bit != 0 {
				access |= right
			}
		}
		if sid != "" && access != 0 {
			grants = append(grants, smb2client.Grant{SID: sid, Access: access})
		}
	}
	return grants
}
