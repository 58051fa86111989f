package smb

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/test/internal/harness"
)

const fsctlEnumerateSnapshots = 0x144064

// snapshot takes a snapshot of dir and returns its label. No ancestor may have a snapshot.
func (s *smbTest) snapshot(t *testing.T, dir string) string {
	t.Helper()
	harness.Admin(t, s.c, "snapshot", "create", "cfs:/"+dir, "only")
	out := s.cfs.run(t, "allinfo "+dir)
	labels := regexp.MustCompile(`(?m)^@GMT-[-.0-9]+$`).FindAllString(out, -1)
	if len(labels) != 1 {
		t.Fatalf("%s does not have exactly one version:\n%s", dir, out)
	}
	return labels[0]
}

// wantGet reads files in one session, and compares their concatenated content.
func (s smbShare) wantGet(t *testing.T, want string, names ...string) {
	t.Helper()
	var commands []string
	var got []byte
	local := t.TempDir() + "/"
	for i, name := range names {
		commands = append(commands, "get "+name+" "+local+string(rune('a'+i)))
	}
	s.run(t, commands...)
	for i := range names {
		data, err := os.ReadFile(local + string(rune('a'+i)))
		must(t, err)
		got = append(got, data...)
	}
	if string(got) != want {
		t.Errorf("%q hold %q, want %q", names, got, want)
	}
}

// versionOfDirectory uses a snapshot that does not contain the directory's parent.
func (s *smbTest) versionOfDirectory(t *testing.T) {
	dir := s.b.Point + "/top/own"
	s.put(t, "top/own/file", "old")
	s.put(t, "top/own/sub/gone", "gone")
	must(t, errors.Join(os.Symlink("file", dir+"/link"), os.Symlink("sub", dir+"/dirlink"),
		os.Symlink(localFile(t, []byte("outside")), dir+"/outside")))
	old := s.snapshot(t, "top/own") + "/top/own"
	s.put(t, "top/own/file", "new")
	must(t, os.RemoveAll(dir+"/sub"))

	t.Run("List", func(t *testing.T) {
		if out := s.cfs.run(t, "ls "+old+"/*"); !strings.Contains(out, "\n  sub ") {
			t.Errorf("the old directory lacks the deleted one:\n%s", out)
		}
	})
	t.Run("Symlinks", func(t *testing.T) {
		s.cfs.wantGet(t, "oldnewgonenew", old+"/link", "top/own/link", old+"/dirlink/gone", "top/own/file")
		s.cfs.fails(t, "NT_STATUS_", "get "+old+"/outside -")
	})
	t.Run("Writes", func(t *testing.T) {
		s.cfs.try(t, "del "+old+"/file", "mkdir "+old+"/made", "put doc.go "+old+"/put", "rename "+old+"/file top/own/moved")
		s.wantNames(t, "top/own", "dirlink", "file", "link", "outside")
		s.cfs.wantGet(t, "oldnew", old+"/file", "top/own/file")
	})
}

// versionACLs checks that a previous version has the Windows ACL of its time.
func (s *smbTest) versionACLs(t *testing.T) {
	// The POSIX ACL for this right allows reading, so only the Windows ACL protects the data.
	const readEA smb2client.Access = 0x8
	setACL := func(name string, access smb2client.Access) {
		f, _, err := s.cfs.dial(t).OpenWith(t.Context(), name, smb2client.ReadAccess|smb2client.WriteACL, smb2client.NoCaching)
		must(t, err)
		owner := smb2client.Grant{UID: 0, Access: smb2client.ReadAccess | smb2client.WriteAccess | smb2client.WriteACL}
		must(t, errors.Join(f.SetACL(t.Context(), owner, smb2client.Grant{UID: smbOtherID, Access: access}), f.Close(t.Context())))
	}
	s.put(t, "acls/open", "open")
	s.put(t, "acls/closed", "closed")
	setACL("acls/open", smb2client.ReadAccess)
	setACL("acls/closed", readEA)
	old, other := s.snapshot(t, "acls"), s.cfs.as(smbOtherUser)
	setACL("acls/open", readEA)
	setACL("acls/closed", smb2client.ReadAccess)

	other.wantGet(t, "openclosed", old+"/acls/open", "acls/closed")
	other.fails(t, "NT_STATUS_ACCESS_DENIED", "get acls/open -")
	other.fails(t, "NT_STATUS_ACCESS_DENIED", "get "+old+"/acls/closed -")
}

// streamClonesAndVersions checks that both use the data of a named stream, and not of its file.
func (s *smbTest) streamClonesAndVersions(t *testing.T) {
	ctx, c := t.Context(), s.cfs.dial(t)
	for name, text := range map[string]string{"from": "AAAA", "to": "BBBB"} {
		s.put(t, "streams/"+name, text)
		must(t, c.WriteFile(ctx, "streams/"+name+":s", []byte(strings.ToLower(text))))
	}
	old := s.snapshot(t, "streams")
	for i, pair := range [][2]string{{"from:s", "to:s"}, {"from", "to:s"}, {"from:s", "to"}} {
		from, err := c.Open(ctx, "streams/"+pair[0], smb2client.Existing)
		must(t, err)
		to, err := c.Open(ctx, "streams/"+pair[1], smb2client.Existing)
		must(t, err)
		must(t, errors.Join(to.Clone(ctx, int64(i), from, 0, 1), to.Close(ctx), from.Close(ctx)))
	}
	wantSMBContent(t, c, "streams/to:s", []byte("aAbb"))
	wantSMBContent(t, c, "streams/to", []byte("BBaB"))
	s.cfs.fails(t, "NT_STATUS_MEDIA_WRITE_PROTECTED", "put doc.go "+old+"/streams/to:s")
	s.cfs.wantGet(t, "bbbbaAbb", old+"/streams/to:s", "streams/to:s")
}

// detachedMount lists the versions of a file that is open on a mount which no path leads to.
func (s *smbTest) detachedMount(t *testing.T) {
	s.put(t, "detached", "data")
	m := harness.Mount(t, s.c, "detached")
	server := startSMB(t, s.c, "detached", cluster.SMBSpec{Shares: []cluster.SMBShare{{Name: "cfs", Path: m.Point}}})
	f := shareOf(server, "cfs").open(t, "detached")
	_, err := f.Control(t.Context(), fsctlEnumerateSnapshots, nil)
	must(t, err)
	must(t, m.Kill())
	if _, err := f.Control(t.Context(), fsctlEnumerateSnapshots, nil); !errors.As(err, new(smb2client.Status)) {
		t.Errorf("got %v, want an error from the server", err)
	}
}
