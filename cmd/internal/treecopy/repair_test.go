package treecopy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/perm"
)

// lossyClient fails the reads of lost stripes.
type lossyClient struct {
	rawClient
	lost map[cfs.StripeID]bool
}

func (l lossyClient) Read(ctx context.Context, extents []cfs.Extent, p []byte) error {
	if slices.ContainsFunc(extents, func(x cfs.Extent) bool { return l.lost[x.Stripe] }) {
		return cfs.E("read", cfs.IO, nil)
	}
	return l.rawClient.Read(ctx, extents, p)
}

// repairFixture has a Repairer for which some stripes are lost.
type repairFixture struct {
	*fixture
	*Repairer
	lost map[cfs.StripeID]bool
}

func withRepairer(t *testing.T, test func(*repairFixture)) {
	withFixture(t, func(f *fixture) {
		r := &repairFixture{f, must(NewRepairer(f.ctx, f.cluster.AdminHost.ClientConfig(client.Config{}))), map[cfs.StripeID]bool{}}
		defer func() { check(r.Close(f.ctx)) }()
		r.s.rawClient = lossyClient{observedClient{r.s.rawClient, f}, r.lost}
		test(r)
	})
}

// rows returns the extents of a file.
func (f *repairFixture) rows(name string) (rows []cfs.Extent) {
	check(f.c.Flush(f.ctx))
	for data := (extentReader{s: f.s, file: must(f.s.stat(f.ctx, f.stat(name).Ino, ""))}); ; data.page = nil {
		check(data.fill(f.ctx))
		if len(data.page) == 0 {
			return rows
		}
		rows = append(rows, data.page...)
	}
}

// lose loses all stripes that a file has now.
func (f *repairFixture) lose(name string) {
	for _, x := range f.rows(name) {
		f.lost[x.Stripe] = x.Kind == cfs.ExtentStripe
	}
}

// list returns a file as the list of lost files would.
func (f *repairFixture) list(paths ...string) *LostFile {
	file := &LostFile{LostFile: admin.LostFile{Paths: paths}}
	for _, x := range f.rows(paths[0]) {
		if f.lost[x.Stripe] {
			file.Ranges = append(file.Ranges, admin.ByteRange{Offset: x.Off, Length: x.Len})
		}
	}
	check(f.Stat(f.ctx, []*LostFile{file}))
	return file
}

func (f *repairFixture) content(name string) string {
	a := f.stat(name)
	file, data := must(f.c.Open(f.ctx, a.Ino, os.O_RDONLY)), make([]byte, a.Size)
	must(file.Read(f.ctx, data, 0))
	check(file.Close(f.ctx))
	return string(data)
}

// failAfter rejects all commands after the first n.
func (f *fixture) failAfter(n int) {
	f.before = func([]cfs.Op) cfs.Kind {
		n--
		if n < 0 {
			return cfs.IO
		}
		return cfs.KindOK
	}
}

func numberedText(size int) string {
	var b strings.Builder
	for b.Len() < size {
		fmt.Fprintln(&b, b.Len())
	}
	return b.String()[:size]
}

func versionOf(text string) Version {
	return Version{Data: strings.NewReader(text), SizeBytes: uint64(len(text)), MtimeNS: 5e8}
}

func TestPatchReplacesOnlyLostExtents(t *testing.T) {
	withRepairer(t, func(f *repairFixture) {
		const patched = 100_000
		text := numberedText(client.MaxPut + 3*patched)
		f.mkdir("/p")
		f.write("/p/f", text, 0)
		f.lose("/p/f")
		f.write("/p/f", text[patched:2*patched], patched)
		must(f.cluster.Admin.CreateVolume(f.ctx, "/p", cfs.Quota{Bytes: 1, Inodes: 1}, admin.Options{Wait: true}))
		want, before := f.describe("/p"), f.stat("/p/f")

		// Each run is interrupted after one command, and the next one goes on.
		runs, total := 0, uint64(0)
		for file := f.list("/p/f"); len(file.Ranges) > 0 && runs < 10; file = f.list("/p/f") {
			f.failAfter(1)
			stored, _ := f.Patch(f.ctx, file, strings.NewReader(text))
			runs, total = runs+1, total+stored
			f.wantTree("/p", want)
		}
		if runs != 2 || total != uint64(len(text)-patched) {
			t.Errorf("%d runs stored %d bytes, want 2 and %d", runs, total, len(text)-patched)
		}
		if after := f.stat("/p/f"); after.Ino != before.Ino || after.CtimeNS != before.CtimeNS || after.ContentVersion() != before.ContentVersion() {
			t.Errorf("the attributes changed from %+v to %+v", before, after)
		}
	})
}

func TestRepairsDoNotUndoConcurrentWrites(t *testing.T) {
	withRepairer(t, func(f *repairFixture) {
		text := numberedText(100_000)
		patch := func(file *LostFile) error {
			_, err := f.Patch(f.ctx, file, strings.NewReader(text))
			return err
		}
		revert := func(file *LostFile) error {
			_, err := f.Revert(f.ctx, file, versionOf(text))
			return err
		}
		for i, c := range []struct {
			repair func(*LostFile) error
			off    uint64
			late   bool // the write comes just before the decisive command
		}{{patch, 5, false}, {patch, 5, true}, {revert, 5, false}, {revert, 5, true}, {revert, uint64(len(text)), true}} {
			name := fmt.Sprint("/", i)
			f.write(name, text, 0)
			f.lose(name)
			file := f.list(name)
			if !c.late {
				f.write(name, "new", c.off)
			}
			f.before = func(ops []cfs.Op) cfs.Kind {
				if c.late && ops[0].Kind == cfs.OpSwap {
					f.write(name, "new", c.off)
				}
				return cfs.KindOK
			}
			if err := c.repair(file); !errors.Is(err, errChangedMeanwhile) || !strings.Contains(f.content(name), "new") {
				t.Errorf("case %d: got %v, want a refusal that keeps the write", i, err)
			}
			f.before = nil
		}
	})
}

func TestRevertIsAtomicAndKeepsReadableData(t *testing.T) {
	withRepairer(t, func(f *repairFixture) {
		text := numberedText(100_000)
		old := text + strings.Repeat("\x00", 4*holeBytes) + "end"
		f.mkdir("/p", "/p/d")
		f.write("/p/d/f", text, 0)
		f.lose("/p/d/f")
		f.write("/p/d/f", "newer", uint64(len(text)))
		f.link("/p/d/f", "/p/link")
		acl := perm.UserACL(0o600, 9, 4).Encode()
		f.setXattr("/p/d/f", cfs.XattrACLAccess, acl)
		f.setXattr("/p/d", cfs.XattrACLDefault, perm.UserACL(0o700, 10, 7).Encode())
		want, before := f.describe("/p"), f.stat("/p/d/f")

		var saved string
		for commands := 0; ; commands++ {
			f.failAfter(commands)
			var err error
			if saved, err = f.Revert(f.ctx, f.list("/p/d/f", "/p/link"), versionOf(old)); err == nil {
				break
			} else if commands > 10 || !maps.Equal(f.describe("/p"), want) {
				t.Fatalf("after %d commands: %v, and the tree is %q", commands, err, f.describe("/p"))
			}
		}
		f.wantLinked("/p/d/f", "/p/link", true)
		for name, content := range map[string]string{"/p/link": old, saved: strings.Repeat("\x00", len(text)) + "newer"} {
			a := f.stat(name)
			if f.content(name) != content || len(f.list(name).Ranges) > 0 {
				t.Errorf("%s has the wrong content, or lost data", name)
			}
			if a.Mode != before.Mode || a.UID != before.UID || a.GID != before.GID || string(must(f.c.GetXattr(f.ctx, a.Ino, cfs.XattrACLAccess))) != string(acl) {
				t.Errorf("%s has other permissions than before: %+v", name, a)
			}
		}
		if a := f.stat("/p/link"); a.Blocks*512 > 3*holeBytes {
			t.Errorf("the hole was filled: %d blocks", a.Blocks)
		}
	})
}

func TestRevertNeedsQuotaOnlyForGrowth(t *testing.T) {
	withRepairer(t, func(f *repairFixture) {
		text := numberedText(100_000)
		f.mkdir("/p")
		f.write("/p/f", text[:90_000], 0)
		f.lose("/p/f")
		must(f.cluster.Admin.CreateVolume(f.ctx, "/p", cfs.Quota{Bytes: 90_000, Inodes: 2}, admin.Options{Wait: true}))
		if _, err := f.Revert(f.ctx, f.list("/p/f"), versionOf(text)); !errors.Is(err, cfs.QuotaExceeded) {
			t.Errorf("a larger version: got %v, want an exceeded quota", err)
		}
		if saved := must(f.Revert(f.ctx, f.list("/p/f"), versionOf(text[1:90_001]))); saved != "" || f.content("/p/f") != text[1:90_001] {
			t.Errorf("saved %q of a file without readable data, or restored the wrong content", saved)
		}
	})
}

func TestRevertSparesFileWhoseDrivesHaveReturned(t *testing.T) {
	withRepairer(t, func(f *repairFixture) {
		f.write("/f", numberedText(100_000), 0)
		f.lose("/f")
		file, want := f.list("/f"), f.describe("/")
		clear(f.lost)
		if _, err := f.Revert(f.ctx, file, versionOf("old")); !errors.Is(err, ErrNotLost) {
			t.Errorf("got %v, want %v", err, ErrNotLost)
		}
		f.wantTree("/", want)
	})
}
