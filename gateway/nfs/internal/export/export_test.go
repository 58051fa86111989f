package export

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfstest"
	"github.com/claudefs/claudefs/internal/testkit"
)

var env nfstest.Env

func TestMain(m *testing.M) { env.Main(m) }

var (
	loopback = netip.MustParseAddrPort("127.0.0.1:2000")
	remote   = netip.MustParseAddrPort("[::ffff:192.0.2.7]:2000")
	network  = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
)

func newTable(t *testing.T, c *client.Client, key string, configs ...Config) *Table {
	r, err := Open(t.Context(), c, []byte(key), configs, slog.Default())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(context.Background()) })
	return r.Table()
}

func TestResolve(t *testing.T) {
	c := env.Connect(t, client.Config{})
	dir, _ := nfstest.NewDir(t, c, cfs.RootIno)
	issuer := newTable(t, c, nfstest.Key, Config{Path: dir})
	handle := issuer.All()[0].AppendHandle(nil, 42)
	twice := newTable(t, c, nfstest.Key, Config{Path: dir + "/"}, Config{Path: dir, Clients: network, ReadOnly: true})
	narrow := []netip.Prefix{netip.MustParsePrefix("192.0.2.7/32")}
	limited := newTable(t, c, nfstest.Key, Config{Path: dir, Clients: narrow, ReadOnly: true, Secure: true}, Config{Path: dir, Clients: network})
	for name, tc := range map[string]struct {
		table    *Table
		from     netip.AddrPort
		err      error
		readOnly bool
	}{
		"another gateway":      {table: twice, from: loopback},
		"the client's export":  {table: twice, from: remote, readOnly: true},
		"loopback by default":  {table: issuer, from: remote, err: ErrNotAdmitted},
		"an unprivileged port": {table: newTable(t, c, nfstest.Key, Config{Path: dir, Secure: true}), from: loopback, err: ErrNotAdmitted},
		"a narrow entry":       {table: limited, from: netip.AddrPortFrom(remote.Addr(), 700), readOnly: true},
		"no way around it":     {table: limited, from: remote, err: ErrNotAdmitted},
		"the wide entry":       {table: limited, from: netip.MustParseAddrPort("192.0.2.8:2000")},
		"another export":       {table: newTable(t, c, nfstest.Key, Config{Path: "/"}), from: loopback, err: ErrNotExported},
		"another cluster":      {table: newTable(t, c, nfstest.Key+"x", Config{Path: dir}), from: loopback, err: ErrBadHandle},
	} {
		o, err := tc.table.Resolve(handle, tc.from)
		if !errors.Is(err, tc.err) || err == nil && (o.Ino != 42 || o.ReadOnly != tc.readOnly) {
			t.Errorf("%s: inode %d, error %v; want error %v", name, o.Ino, err, tc.err)
		}
	}
	for bit := range 8 * len(handle) {
		forged := slices.Clone(handle)
		forged[bit/8] ^= 1 << (bit % 8)
		if _, err := issuer.Resolve(forged, loopback); err != ErrBadHandle {
			t.Errorf("a handle with bit %d flipped: %v", bit, err)
		}
	}
}

func TestMatch(t *testing.T) {
	c := env.Connect(t, client.Config{})
	dir, _ := nfstest.NewDir(t, c, cfs.RootIno)
	table := newTable(t, c, nfstest.Key, Config{Path: "/"}, Config{Path: dir, Clients: network})
	for _, tc := range []struct {
		path         string
		from         netip.AddrPort
		export, rest string
	}{
		{dir, remote, dir, ""}, {dir + "//a/b/", remote, dir, "a/b"}, {dir + "/a", loopback, "/", dir[1:] + "/a"},
		{"", loopback, "/", ""}, {dir + "x", remote, "", ""}, {dir + "/..", remote, "", ""},
	} {
		e, rest := table.Match(tc.path, tc.from)
		if (e == nil) != (tc.export == "") || e != nil && e.Path != tc.export || rest != tc.rest {
			t.Errorf("Match(%q, %v) = %v, %q; want %q, %q", tc.path, tc.from, e, rest, tc.export, tc.rest)
		}
	}
}

func TestResolveGroups(t *testing.T) {
	if groups, known := systemGroups(0); !known || !slices.Contains(groups, 0) {
		t.Errorf("the groups of root are %v, %v", groups, known)
	}
	testkit.Bubble(t, func(t *testing.T) {
		lookups := 0
		cache := newGroupCache(func(uid uint32) ([]uint32, bool) { lookups++; return make([]uint32, 40), uid == 1 })
		e := &Export{Config: Config{ResolveGroups: true}, table: &Table{groups: cache}}
		count := func(uid uint32) int { return len(e.Cred(cfs.Cred{UID: uid, Groups: []uint32{7}}).Groups) }
		if known, again, unknown := count(1), count(1), count(2); known != 40 || again != 40 || unknown != 1 || lookups != 2 {
			t.Errorf("%d, %d and %d groups after %d lookups", known, again, unknown, lookups)
		}
		time.Sleep(groupsTTL + 1)
		if count(1); lookups != 3 {
			t.Errorf("%d lookups after the entry has expired, want 3", lookups)
		}
	})
}

func FuzzUnseal(f *testing.F) {
	table := &Table{signer: newSigner([]byte(nfstest.Key))}
	valid := table.Seal(nil, KindFile, []byte("body"))
	f.Add(valid)
	f.Fuzz(func(t *testing.T, handle []byte) {
		if _, ok := table.Unseal(KindFile, handle); ok != bytes.Equal(handle, valid) {
			t.Errorf("Unseal(%x) reports %v", handle, ok)
		}
	})
}
