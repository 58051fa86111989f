package smb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// smbTeam is a group that smbOtherUser is not in.
const smbTeam = 2000

// mkdir creates a directory through mount b.
func (s *smbTest) mkdir(t *testing.T, name string, uid, gid int, mode uint32) (path string) {
	t.Helper()
	path = filepath.Join(s.b.Point, name)
	must(t, errors.Join(os.Mkdir(path, 0), os.Chown(path, uid, gid), unix.Chmod(path, mode)))
	return path
}

// permissionsOf describes the owner, group, mode and POSIX ACLs of a file.
func permissionsOf(t *testing.T, path string) string {
	t.Helper()
	st := posixcheck.Stat(t, path)
	acl := strings.Fields(harness.Output(t, "getfacl", "-cnpE", path))
	return fmt.Sprintf("%d:%d %o %s", st.Uid, st.Gid, st.Mode&0o7777, strings.Join(acl, " "))
}

func wantPermissions(t *testing.T, path, prefix string, parts ...string) {
	t.Helper()
	got := permissionsOf(t, path)
	if !strings.HasPrefix(got, prefix) {
		t.Errorf("%s has %s, want %s", path, got, prefix)
	}
	harness.WantText(t, got, parts...)
}

// withHandle opens a file, calls fn and closes the file.
func withHandle(t *testing.T, c *smb2client.Client, name string, access smb2client.Access, fn func(*smb2client.File) error) error {
	f, _, err := c.OpenWith(t.Context(), name, access, smb2client.NoCaching)
	if err != nil {
		return err
	}
	return errors.Join(fn(f), f.Close(t.Context()))
}

func wantDenied(t *testing.T, what string, err error) {
	t.Helper()
	const invalidOwner smb2client.Status = 0xC000005A // acl_xattr's form of a refused chown
	if !errors.Is(err, smbAccessDenied) && !errors.Is(err, invalidOwner) {
		t.Errorf("%s: %v, want ACCESS_DENIED", what, err)
	}
}

func (s *smbTest) ownership(t *testing.T) {
	ctx, c := t.Context(), s.cfs.as(smbOtherUser).dial(t)
	scratch := s.mkdir(t, "scratch", 0, 0, 0o1777)
	must(t, c.WriteFile(ctx, "scratch/own", nil))
	var self smb2client.SID
	must(t, withHandle(t, c, "scratch/own", smb2client.FullControl, func(f *smb2client.File) (err error) {
		self, err = f.Owner(ctx)
		wantDenied(t, "giving a file away", f.SetOwner(ctx, smb2client.UnixUser(0)))
		wantDenied(t, "choosing a foreign group", f.SetGroup(ctx, smb2client.UnixGroup(smbTeam)))
		return errors.Join(err, f.SetOwner(ctx, self), f.SetGroup(ctx, smb2client.UnixGroup(smbOtherID)))
	}))
	wantPermissions(t, scratch+"/own", "1:1 644")
	must(t, withHandle(t, c, "scratch/own", smb2client.ReadACL|smb2client.WriteACL|smb2client.WriteOwner, func(f *smb2client.File) error {
		return errors.Join(f.RewriteACL(ctx), f.SetOwner(ctx, self))
	}))
	wantPermissions(t, scratch+"/own", "1:1", " user::rw-")

	before := permissionsOf(t, scratch)
	must(t, withHandle(t, c, "scratch", smb2client.FullControl, func(f *smb2client.File) error {
		wantDenied(t, "taking ownership", f.SetOwner(ctx, self))
		wantDenied(t, "changing the group", f.SetGroup(ctx, smb2client.UnixGroup(smbOtherID)))
		wantDenied(t, "changing the ACL", f.SetACL(ctx, smb2client.Grant{SID: self, Access: smb2client.FullControl}))
		return f.SetOwner(ctx, smb2client.UnixUser(0))
	}))
	wantPermissions(t, scratch, before)
	if _, err := unix.Getxattr(scratch, "security.NTACL", nil); err != unix.ENODATA {
		t.Errorf("another user has stored a Windows ACL: %v", err)
	}

	// The administrator can still choose otherwise.
	for _, share := range []string{"admin", "dos"} {
		path := s.mkdir(t, "taken-"+share, 0, 0, 0o777)
		c := shareOf(s.cfs.server, share).as(smbOtherUser).dial(t)
		must(t, withHandle(t, c, "taken-"+share, smb2client.WriteOwner, func(f *smb2client.File) error { return f.SetOwner(ctx, self) }))
		wantPermissions(t, path, "1:0")
	}
}

// The right to delete, which Samba derives from rwx or finds in a Windows ACL, is not enough.
func (s *smbTest) deleteRight(t *testing.T) {
	ctx, c := t.Context(), s.cfs.as(smbOtherUser).dial(t)
	dir := s.mkdir(t, "kept", 0, 0, 0o777)
	s.mkdir(t, "kept/open", 0, 0, 0o777)
	s.put(t, "kept/granted", "data")
	must(t, withHandle(t, s.cfs.dial(t), "kept/granted", smb2client.WriteACL, func(f *smb2client.File) error {
		return f.SetACL(ctx, smb2client.Grant{SID: smb2client.Everyone, Access: smb2client.FullControl})
	}))
	for _, name := range []string{"kept/open", "kept/granted"} {
		for _, mode := range []uint32{0o755, 0o1777} {
			must(t, unix.Chmod(dir, 0o777))
			wantDenied(t, "a delete after a chmod of the directory", withHandle(t, c, name, smb2client.DeleteAccess, func(f *smb2client.File) error {
				must(t, errors.Join(f.MarkDeleted(ctx), unix.Chmod(dir, mode)))
				return nil
			}))
			wantDenied(t, "an open that deletes", c.Remove(ctx, name))
			must(t, withHandle(t, c, name, smb2client.FullControl, func(f *smb2client.File) error {
				wantDenied(t, "a delete through a handle", f.MarkDeleted(ctx))
				return nil
			}))
			s.wantNames(t, "kept", "granted", "open")
		}
	}
	must(t, unix.Chmod(dir, 0o777))
	must(t, errors.Join(c.Remove(ctx, "kept/open"), c.Remove(ctx, "kept/granted")))
	s.wantNames(t, "kept")
}

// newFiles compares what SMB and a mount create in directories without a stored Windows ACL.
func (s *smbTest) newFiles(t *testing.T) {
	defer unix.Umask(unix.Umask(0o022))
	ctx, c := t.Context(), s.cfs.as(smbOtherUser).dial(t)
	for name, defaults := range map[string]string{"plain": "", "edited": "", "team": "d:g:2001:rwx,d:o::-"} {
		name = "new-" + name
		dir := s.mkdir(t, name, smbOtherID, smbTeam, 0o2775)
		if defaults != "" {
			harness.Output(t, "setfacl", "-m", defaults, dir)
		} else if name == "new-edited" {
			must(t, withHandle(t, c, name, smb2client.ReadACL|smb2client.WriteACL, func(f *smb2client.File) error { return f.RewriteACL(ctx) }))
			if got := permissionsOf(t, dir); strings.Contains(got, "default") {
				t.Errorf("an edit of the Windows ACL has added a default ACL: %s", got)
			}
		}
		posixcheck.AsUser(t, smbOtherID, func() error {
			return errors.Join(os.Mkdir(dir+"/want-dir", 0o777), os.WriteFile(dir+"/want-file", nil, 0o666))
		})
		must(t, errors.Join(c.Mkdir(ctx, name+"/dir"), c.WriteFile(ctx, name+"/file", nil), c.WriteFile(ctx, name+"/base:stream", nil)))
		for made, want := range map[string]string{"dir": "want-dir", "file": "want-file", "base": "want-file"} {
			if got, want := permissionsOf(t, dir+"/"+made), permissionsOf(t, dir+"/"+want); got != want {
				t.Errorf("%s/%s has %s, want %s", name, made, got, want)
			}
		}
	}
	dir := s.mkdir(t, "new-masked", 0, 0, 0o777)
	must(t, shareOf(s.cfs.server, "inherit").as(smbOtherUser).dial(t).WriteFile(ctx, "new-masked/file", nil))
	wantPermissions(t, dir+"/file", "0:1 640")
}

func (s *smbTest) windowsInheritance(t *testing.T) {
	// The POSIX ACL for this right allows reading, so only the Windows ACL protects the data.
	const readEA smb2client.Access = 0x8
	ctx, root, c := t.Context(), s.cfs.dial(t), s.cfs.as(smbOtherUser).dial(t)
	wantUnreadable := func(name string) {
		_, _, err := c.OpenWith(ctx, name, smb2client.ReadAccess, smb2client.NoCaching)
		wantDenied(t, "reading "+name, err)
	}
	dir := s.mkdir(t, "windows", 0, smbTeam, 0o755)
	must(t, withHandle(t, root, "windows", smb2client.WriteACL, func(f *smb2client.File) error {
		return f.SetACL(ctx,
			smb2client.Grant{UID: 0, Access: smb2client.FullControl},
			smb2client.Grant{UID: smbOtherID, Access: smb2client.FullControl},
			smb2client.Grant{SID: smb2client.CreatorOwner, Access: smb2client.FullControl, Inheritable: true},
			smb2client.Grant{SID: smb2client.CreatorGroup, Access: smb2client.ReadAccess | smb2client.WriteAccess, Inheritable: true},
			smb2client.Grant{SID: smb2client.Everyone, Access: readEA, Inheritable: true})
	}))
	harness.Output(t, "chmod", "g+s", dir) // This leaves the Windows ACL valid.
	must(t, errors.Join(root.WriteFile(ctx, "windows/file", []byte("data")), root.WriteFile(ctx, "windows/base:stream", nil)))
	for _, name := range []string{"file", "base"} {
		wantPermissions(t, dir+"/"+name, "0:2000", " group::rw-", " other::r--")
		wantUnreadable("windows/" + name)
	}
	must(t, c.Mkdir(ctx, "windows/dir"))
	wantPermissions(t, dir+"/dir", "1:2000 2", " group::rw-", "default:group::rw-")

	// A new stream leaves the ACL of its file alone.
	must(t, errors.Join(os.Chmod(dir+"/file", 0o600), root.WriteFile(ctx, "windows/file:stream", nil)))
	wantPermissions(t, dir+"/file", "0:2000 600")

	must(t, shareOf(s.cfs.server, "inherit").as(smbOtherUser).dial(t).WriteFile(ctx, "windows/given", nil))
	wantPermissions(t, dir+"/given", "0:2000")
	wantUnreadable("windows/given")
}

// forkPermissions checks that the file of a resource fork is as private as the file it belongs to.
func (s *smbTest) forkPermissions(t *testing.T) {
	ctx, c := t.Context(), s.cfs.as(smbOtherUser).dial(t)
	dir := s.mkdir(t, "forks", 0, 0, 0o1777)
	harness.Output(t, "setfacl", "-m", "d:g:2001:rwx", dir)
	wantSame := func(name string) {
		t.Helper()
		got, want := permissionsOf(t, dir+"/._"+name), permissionsOf(t, dir+"/"+name)
		if got != want {
			t.Errorf("the fork of %s has %s, want %s", name, got, want)
		}
	}
	for _, file := range []struct {
		name  string
		owner int
		acl   string
	}{
		{"private", smbOtherID, "u::rw,g::-,o::-"},
		{"team", smbOtherID, "u::rw,g::rw,o::-"},
		{"shared", 2, "u::rw,u:1:rw,g::-,o::-"},
	} {
		path := s.put(t, "forks/"+file.name, "data")
		must(t, os.Chown(path, file.owner, smbTeam))
		harness.Output(t, "setfacl", "--set", file.acl, path)
		fork := "forks/" + file.name + ":AFP_Resource"
		must(t, errors.Join(c.WriteFile(ctx, fork, []byte("old")), c.WriteFile(ctx, fork, []byte("new"))))
		wantSame(file.name)
	}

	must(t, withHandle(t, c, "forks/team", smb2client.WriteACL, func(f *smb2client.File) error {
		return f.SetACL(ctx, smb2client.Grant{UID: smbOtherID, Access: smb2client.ReadAccess | smb2client.WriteAccess})
	}))
	wantPermissions(t, dir+"/._team", "1:2000", " group::---", " other::---")

	// A link under the name of a fork does not pass the change on to its target.
	target := s.put(t, "forks/target", "")
	s.put(t, "forks/linked", "")
	must(t, errors.Join(os.Chmod(target, 0o600), os.Link(target, dir+"/._linked")))
	must(t, withHandle(t, s.cfs.dial(t), "forks/linked", smb2client.WriteACL, func(f *smb2client.File) error {
		return f.SetACL(ctx, smb2client.Grant{SID: smb2client.Everyone, Access: smb2client.FullControl})
	}))
	wantPermissions(t, target, "0:0 600")
}

// timesAndAttributes checks which writers can set times and DOS attributes.
func (s *smbTest) timesAndAttributes(t *testing.T) {
	other := s.cfs.as(smbOtherUser)
	check := func(share smbShare, name string, want bool) {
		t.Helper()
		share.run(t, "utimes "+name+" -1 -1 2001:01:01-00:00:00 -1", "setmode "+name+" +h")
		path := filepath.Join(s.b.Point, name)
		const year2002 = 1009843200
		hasTime := posixcheck.Stat(t, path).Mtim.Sec < year2002
		_, err := unix.Getxattr(path, "user.DOSATTRIB", nil)
		if hasAttributes := err == nil; hasTime != want || hasAttributes != want {
			t.Errorf("%s: time set: %v, attributes set: %v; want %v", name, hasTime, hasAttributes, want)
		}
	}
	for _, dir := range []struct {
		name  string
		share smbShare
		owner int
		mode  uint32
		want  bool
	}{
		{"times-sticky", other, 0, 0o1777, false},
		{"times-shared", other, 0, 0o777, true},
		{"times-own", other, smbOtherID, 0o1777, true},
		{"times-root", s.cfs, smbOtherID, 0o1777, true},
		{"times-admin", shareOf(s.cfs.server, "admin").as(smbOtherUser), 2, 0o1777, true},
		{"times-dos", shareOf(s.cfs.server, "dos").as(smbOtherUser), 0, 0o1777, true},
	} {
		s.mkdir(t, dir.name, dir.owner, 0, dir.mode)
		check(dir.share, dir.name, dir.want)
	}
	must(t, os.Chmod(s.put(t, "times-sticky/file", ""), 0o666))
	check(other, "times-sticky/file", true)
	other.run(t, "cd times-sticky", "put "+localFile(t, nil)+" new", "rename new renamed", "del renamed", "mkdir dir", "rmdir dir")
}
