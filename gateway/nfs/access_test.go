package nfs

import (
	"bytes"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfstest"
	nc "github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/perm"
	"github.com/claudefs/claudefs/vfs"
)

const accessAll = 0x3f

func TestPermissions(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	owner, other := g.As(alice), g.As(bob)
	member := g.As(nc.Cred{UID: bob.UID, GID: bob.GID, Groups: []uint32{5, alice.GID}})

	// As cp -p does, the owner fills a file that it has created read-only.
	h := value(owner.Create(ctx, g.root, "f", nc.Mode(0o440), true)).Handle
	value(owner.Write(ctx, h, []byte("content"), 0, nc.Unstable))
	value(owner.SetAttr(ctx, h, nc.SetAttr{Size: new(uint64(4)), Mtime: new(time.Time)}))
	g.wantContent(h, "cont")
	wantErr(t, errOf(owner.Create(ctx, g.root, "f", nc.SetAttr{Size: new(uint64(0))}, false)), nc.ErrAcces)
	wantErr(t, errOf(owner.SetAttr(ctx, h, nc.SetAttr{UID: &bob.UID})), nc.ErrPerm)

	must(t, errOf2(member.Read(ctx, h, make([]byte, 1), 0)))
	wantErr(t, errOf2(other.Read(ctx, h, make([]byte, 1), 0)), nc.ErrAcces)
	wantErr(t, errOf(member.Write(ctx, h, []byte("x"), 0, nc.Unstable)), nc.ErrAcces)
	wantErr(t, errOf(member.SetAttr(ctx, h, nc.SetAttr{Size: new(uint64(0))})), nc.ErrAcces)
	wantErr(t, errOf(member.SetAttr(ctx, h, nc.Mode(0o777))), nc.ErrPerm)
	wantErr(t, errOf(other.Mknod(ctx, g.root, "dev", nc.CharDevice, nc.Mode(0o666), 1, 3)), nc.ErrPerm)

	dir := value(owner.Mkdir(ctx, g.root, "d", nc.Mode(0o740))).Handle
	value(owner.Link(ctx, h, dir, "inside"))
	wantErr(t, errOf2(member.Lookup(ctx, dir, "inside")), nc.ErrAcces)
	wantErr(t, errOf(member.Remove(ctx, dir, "inside")), nc.ErrAcces)
	wantErr(t, errOf(other.ReadDir(ctx, dir, new(nc.Cursor), 4096, false)), nc.ErrAcces)
	entries := value(member.ReadDir(ctx, dir, new(nc.Cursor), 4096, true))
	if len(entries) != 3 || entries[2].Name != "inside" || entries[2].Handle != nil {
		t.Errorf("without search permission: %+v", entries)
	}
	got := []uint32{
		value(owner.Access(ctx, dir, accessAll)), value(owner.Access(ctx, dir, 2)), value(member.Access(ctx, dir, accessAll)),
		value(other.Access(ctx, h, accessAll)), value(g.Access(ctx, h, accessAll)),
	}
	if want := []uint32{0x1f, 2, 1, 0, 0x0d}; !slices.Equal(got, want) {
		t.Errorf("access bits = %x, want %x", got, want)
	}
}

func TestSquashAndReadOnly(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	h := g.file("f", "content")
	with := func(e Export) *gateway {
		e.Path = g.path()
		return start(t, Config{Client: g.server.cfg.Client, Exports: []Export{e}})
	}
	if a := value(with(Export{}).Create(ctx, g.root, "by root", nc.Mode(0o600), true)).Attr; a.UID != vfs.Nobody || a.GID != vfs.Nobody {
		t.Errorf("root was not squashed: %+v", a)
	}
	all := with(Export{Squash: vfs.SquashAll, AnonUID: 7, AnonGID: 8}).As(alice)
	if a := value(all.Mkdir(ctx, g.root, "by a user", nc.Mode(0o700))).Attr; a.UID != 7 || a.GID != 8 {
		t.Errorf("the user was not squashed: %+v", a)
	}
	ro := with(Export{ReadOnly: true, Squash: vfs.SquashNone})
	for _, err := range []error{
		errOf(ro.Write(ctx, h, []byte("x"), 0, nc.FileSync)), errOf(ro.SetAttr(ctx, h, nc.SetAttr{Size: new(uint64(0))})),
		errOf(ro.Create(ctx, g.root, "new", nc.Mode(0o600), true)), errOf(ro.Create(ctx, g.root, "f", nc.SetAttr{Size: new(uint64(0))}, false)),
		errOf(ro.Mkdir(ctx, g.root, "new", nc.Mode(0o700))), errOf(ro.Symlink(ctx, g.root, "new", "f")),
		errOf(ro.Link(ctx, h, g.root, "new")), errOf(ro.Rename(ctx, g.root, "f", g.root, "new")),
		errOf(ro.Remove(ctx, g.root, "f")), errOf(ro.Rmdir(ctx, g.root, "by a user")),
	} {
		wantErr(t, err, nc.ErrROFS)
	}
	wantErr(t, ro.Lock(ctx, nc.Lock{File: h, Exclusive: true}), nc.LockROFS)
	if ro.wantContent(h, "content"); value(ro.Access(ctx, h, accessAll)) != 1 {
		t.Error("ACCESS allows more than reading")
	}
}

func TestHandlesAreAuthenticatedAndConfined(t *testing.T) {
	ctx, c := t.Context(), env.Connect(t, client.Config{})
	second := []netip.Prefix{netip.MustParsePrefix("127.0.0.2/32")}
	exports := []Export{{Path: newDir(t, c)}, {Path: newDir(t, c)}, {Path: newDir(t, c), Clients: second}, {Path: newDir(t, c), Secure: true}}
	g := start(t, Config{Client: c, Exports: exports})
	h := g.file("f", "")
	for i := range h {
		forged := slices.Clone(h)
		forged[i] ^= 1
		wantErr(t, errOf(g.GetAttr(ctx, forged)), nc.ErrBadHandle)
	}
	wantErr(t, errOf(g.GetAttr(ctx, nil)), nc.ErrBadHandle)
	wantErr(t, errOf(g.GetAttr(ctx, make(nc.Handle, 65))), nc.GarbageArgs)
	wantErr(t, errOf(start(t, Config{Client: c, Exports: exports, Key: make([]byte, 16)}).GetAttr(ctx, h)), nc.ErrBadHandle)
	wantErr(t, errOf(start(t, Config{Client: c, Exports: exports[1:]}).GetAttr(ctx, h)), nc.ErrStale)

	beside := value(g.Mount(ctx, exports[1].Path))
	wantErr(t, errOf(g.Link(ctx, h, beside, "f")), nc.ErrXDev)
	wantErr(t, errOf(g.Rename(ctx, g.root, "f", beside, "f")), nc.ErrXDev)

	restricted := value(g.dial("127.0.0.2").Mount(ctx, exports[2].Path))
	wantErr(t, errOf(g.GetAttr(ctx, restricted)), nc.ErrAcces)
	wantErr(t, errOf(g.Rename(ctx, g.root, "f", restricted, "f")), nc.ErrAcces)
	wantErr(t, errOf(g.Mount(ctx, exports[2].Path)), nc.ErrAcces)
	wantErr(t, errOf(g.Mount(ctx, exports[3].Path)), nc.ErrAcces)

	want := map[string][]string{}
	for _, e := range exports {
		want[e.Path] = []string{"localhost"}
	}
	want[exports[2].Path] = []string{"127.0.0.2/32"}
	if got := value(g.Exports(ctx)); !reflect.DeepEqual(got, want) {
		t.Errorf("exports = %v, want %v", got, want)
	}
}

// remoteListener makes connections seem to go between two other addresses.
type remoteListener struct {
	net.Listener
	from, to net.Addr
}

type remoteConn struct {
	net.Conn
	listener remoteListener
}

func (l remoteListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return remoteConn{conn, l}, err
}

func (c remoteConn) RemoteAddr() net.Addr { return c.listener.from }
func (c remoteConn) LocalAddr() net.Addr  { return c.listener.to }

func TestExportsAreListedOnlyToTheirClients(t *testing.T) {
	c := env.Connect(t, client.Config{})
	network := func(text string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(text)} }
	team, other, local := newDir(t, c), newDir(t, c), newDir(t, c)
	exports := []Export{
		{Path: team, Clients: network("192.0.2.0/28"), Secure: true}, {Path: other, Clients: network("192.0.2.16/28")}, {Path: local},
	}
	tcp := func(host string) net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(host + ":40000")) }
	const gatewayAddr = "192.0.2.200"
	for from, want := range map[string][]string{
		"192.0.2.1": {team}, "192.0.2.100": nil, gatewayAddr: {team, other, local}, "127.0.0.1": {team, other, local},
	} {
		listener := remoteListener{value(env.Listen("tcp", "127.0.0.1:0")), tcp(from), tcp(gatewayAddr)}
		s := value(Start(t.Context(), Config{Client: c, Key: []byte(nfstest.Key), Exports: exports, Listener: listener}))
		listed := value(nc.New(env.DialFrom(t, "127.0.0.1", s.Addr().String())).Exports(t.Context()))
		slices.Sort(want)
		if got := slices.Sorted(maps.Keys(listed)); !slices.Equal(got, want) {
			t.Errorf("%s is shown %q, want %q", from, got, want)
		}
		must(t, s.Close(t.Context()))
	}
}

func TestRefusalIsLoggedWithItsReason(t *testing.T) {
	c, path := env.Connect(t, client.Config{}), filepath.Join(t.TempDir(), "log")
	log := value(os.Create(path))
	defer log.Close()
	only := func(addr string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(addr + "/32")} }
	g := start(t, Config{Client: c, Logger: slog.New(slog.NewTextHandler(log, nil)), Exports: []Export{
		{Path: "/", Clients: only("127.0.0.1")}, {Path: "/", Clients: only("127.0.0.2"), Secure: true},
	}})
	for source, reason := range map[string]string{"127.0.0.2": "insecure", "127.0.0.3": "not exported to its address"} {
		wantErr(t, errOf(g.dial(source).Mount(t.Context(), "/")), nc.ErrAcces)
		if text := value(os.ReadFile(path)); !regexp.MustCompile(source + ":.*" + reason).Match(text) {
			t.Errorf("no line with %s and %q in:\n%s", source, reason, text)
		}
	}
}

func TestMountPaths(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	dir := value(g.Mkdir(ctx, g.root, "d", nc.Mode(0o755))).Handle
	value(g.Symlink(ctx, g.root, "up", "../../.."))
	g.file("f", "")
	for path, want := range map[string]nc.Handle{"/d/": dir, "/up": g.root} {
		if got := value(g.Mount(ctx, g.path()+path)); !bytes.Equal(got, want) {
			t.Errorf("%s has the wrong handle", path)
		}
	}
	for path, want := range map[string]error{"/f": nc.ErrNotDir, "/missing": nc.ErrNoEnt, "/..": nc.ErrAcces, "x": nc.ErrAcces} {
		wantErr(t, errOf(g.Mount(ctx, g.path()+path)), want)
	}
	must(t, g.Unmount(ctx, g.path()+"/up"))
	if got, want := value(g.Mounts(ctx)), []string{"127.0.0.1:" + g.path(), "127.0.0.1:" + g.path() + "/d"}; !slices.Equal(got, want) {
		t.Errorf("mounts = %q, want %q", got, want)
	}
	const unmountAll = 4
	must(t, g.Call(ctx, nc.MountProc(unmountAll), nil, nil))
	if got := value(g.Mounts(ctx)); got != nil {
		t.Errorf("mounts = %q", got)
	}
}

func TestStartRejectsBadConfig(t *testing.T) {
	g := start(t, Config{})
	for want, change := range map[cfs.Kind]func(*Config){
		cfs.Usage:       func(c *Config) { c.Exports = nil },
		cfs.NotFound:    func(c *Config) { c.Exports = []Export{{Path: "/missing"}} },
		cfs.Unavailable: func(c *Config) { c.Listen = g.server.Addr().String() },
	} {
		cfg := g.server.cfg
		change(&cfg)
		wantErr(t, errOf(Start(t.Context(), cfg)), want)
	}
}

func TestModeOfFileWithACLIsSafeToCopy(t *testing.T) {
	g, ctx := start(t, Config{}), t.Context()
	file := value(g.As(alice).Create(ctx, g.root, "f", nc.Mode(0o600), true))
	acl := perm.UserACL(0o600, bob.UID, perm.Read|perm.Write).Encode()
	must(t, env.Connect(t, client.Config{}).SetXattr(ctx, cfs.Cred{Enforce: true}, cfs.Ino(file.Attr.FileID), cfs.XattrACLAccess, acl, 0))

	_, found, err := g.Lookup(ctx, g.root, "f")
	must(t, err)
	modes := map[string]uint32{"LOOKUP": found.Mode, "GETATTR": value(g.GetAttr(ctx, file.Handle)).Mode}
	for _, e := range value(g.ReadDir(ctx, g.root, new(nc.Cursor), 4096, true)) {
		if e.Name == "f" {
			modes["READDIRPLUS"] = e.Attr.Mode
		}
	}
	if want := map[string]uint32{"LOOKUP": 0o600, "GETATTR": 0o600, "READDIRPLUS": 0o600}; !reflect.DeepEqual(modes, want) {
		t.Errorf("modes = %v, want %v", modes, want)
	}
	value(g.As(bob).Write(ctx, file.Handle, []byte("x"), 0, nc.FileSync))
}
