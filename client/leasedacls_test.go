package client_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

// teamACL returns an ACL with the given permissions for one named group.
func teamACL(gid uint32, permissions byte) []byte {
	named := binary.LittleEndian.AppendUint32([]byte{0x08, 0, permissions, 0}, gid)
	mask := []byte{0x10, 0, permissions, 0, 0xff, 0xff, 0xff, 0xff}
	acl := modeACL(0o750)
	return slices.Insert(acl, len(acl)-8, append(named, mask...)...)
}

// gatewayClient returns a client that is set up as package vfs does it.
func gatewayClient(t *testing.T, cl *cluster, change ...func(*client.Config)) *client.Client {
	c := cl.mount(t, change...)
	c.FetchACLs()
	return c
}

// wantStoredACLs compares the ACLs that a client returns with those in the leader's state.
func wantStoredACLs(t *testing.T, cl *cluster, c *client.Client, i cfs.Ino) {
	t.Helper()
	for _, name := range []string{cfs.XattrACLAccess, cfs.XattrACLDefault} {
		got, err := c.GetXattr(t.Context(), i, name)
		if !errors.Is(err, cfs.NoAttr) {
			must(t, err)
		}
		want := cl.read(&cfs.Query{Kind: cfs.QueryGetXattr, Ino: i, Name: name}).Value
		if !bytes.Equal(got, want) {
			t.Fatalf("%s of inode %d is %x, want %x", name, i, got, want)
		}
	}
}

func TestACLsNeedNoQueriesOfTheirOwn(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		mount := cl.mount(t)
		mkdir := func(c *client.Client, parent cfs.Ino, name string) cfs.Ino {
			a, err := c.Create(ctx, me, parent, name, cfs.ModeDir|0o775, 0, "", true)
			must(t, err)
			return a.Ino
		}
		team, tagged := mkdir(mount, cfs.RootIno, "team"), mkdir(mount, cfs.RootIno, "tagged")
		must(t, mount.SetXattr(ctx, me, team, cfs.XattrACLDefault, teamACL(2000, 7), 0))
		const files = 30
		for i := range files {
			mkdir(mount, team, fmt.Sprint(i))
			must(t, mount.SetXattr(ctx, me, mkdir(mount, tagged, fmt.Sprint(i)), "user.tag", []byte("x"), 0))
		}

		for _, leases := range []func(*client.Config){func(*client.Config) {}, exclusiveLeases} {
			c, queries := gatewayClient(t, cl, leases), cl.countQueries()
			var seen []cfs.Ino
			for _, name := range []string{"team", "tagged"} {
				dir, err := c.Lookup(ctx, cfs.RootIno, name)
				must(t, err)
				seen = append(seen, dir.Ino)
				must(t, c.OpenDirStream(dir.Ino).Read(ctx, 0, true, func(e cfs.Dirent, _ uint64) bool {
					seen = append(seen, e.Ino)
					return true
				}))

				// A new file inherits, and keeps its ACL through this client's own changes.
				a, err := c.Create(ctx, me, dir.Ino, fmt.Sprint("new", c.Session()), cfs.ModeRegular|0o664, 0, "", true)
				must(t, err)
				_, err = c.SetAttr(ctx, me, a.Ino, cfs.SetMode, cfs.Attr{Mode: 0o640})
				must(t, err)
				must(t, c.SyncAll(ctx))
				seen = append(seen, a.Ino)
			}
			for _, i := range seen {
				wantStoredACLs(t, cl, c, i)
			}
			if n := queries(cfs.QueryGetXattr); n != 0 || len(seen) < 2*files {
				t.Errorf("the ACLs of %d inodes took %d queries", len(seen), n)
			}
			unmount(t, c)
		}
	})
}

func TestCachedACLsFollowEveryChange(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx, rng := newCluster(t, oneDevice), t.Context(), rand.New(rand.NewPCG(1, 2))
		clients := []*client.Client{gatewayClient(t, cl), gatewayClient(t, cl, exclusiveLeases), gatewayClient(t, cl, writeBehind)}
		dirs := []cfs.Ino{cl.existing(t, "top", cfs.ModeDir|0o777)}
		for step := range 600 {
			// Recent inodes are the likeliest to be under an exclusive lease.
			c, i := clients[rng.IntN(len(clients))], dirs[max(0, len(dirs)-1-rng.IntN(3))]
			name := []string{cfs.XattrACLAccess, cfs.XattrACLDefault}[rng.IntN(2)]
			switch rng.IntN(6) {
			case 0:
				must(t, c.SetXattr(ctx, me, i, name, teamACL(uint32(step), byte(rng.IntN(8))), 0))
			case 1:
				if err := c.RemoveXattr(ctx, me, i, name); !errors.Is(err, cfs.NoAttr) {
					must(t, err)
				}
			case 2:
				_, err := c.SetAttr(ctx, me, i, cfs.SetMode, cfs.Attr{Mode: rng.Uint32N(0o1000)})
				must(t, err)
			case 3, 4:
				a, err := c.Create(ctx, me, i, fmt.Sprint(step), cfs.ModeDir|rng.Uint32N(0o1000), 0, "", true)
				must(t, err)
				i, dirs = a.Ino, append(dirs, a.Ino)
			case 5:
				must(t, client.ReturnLease(ctx, c, i))
				time.Sleep(time.Duration(rng.IntN(2)) * time.Second)
			}
			must(t, c.SyncAll(ctx))
			wantStoredACLs(t, cl, c, i)
			if rng.IntN(2) == 0 {
				wantStoredACLs(t, cl, clients[rng.IntN(len(clients))], i)
			}
		}
	})
}
