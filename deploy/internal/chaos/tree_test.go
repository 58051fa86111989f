package chaos

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit/testcluster"
)

// startSite starts a server that does not replicate.
func startSite(t *testing.T, name string) (sitePlan, *client.Client) {
	cluster := testcluster.New(t, testcluster.Options{Devices: 3})
	site := sitePlan{Name: name, Servers: cluster.Addrs}
	c, err := site.connect(t.Context(), false)
	must(t, err)
	t.Cleanup(func() { must(t, closeClient(c)) })
	return site, c
}

func step(t *testing.T, name string, p plan, result any) {
	t.Helper()
	var out strings.Builder
	args := (&driver{plan: p}).helperArgs(name)
	must(t, runStep(t.Context(), args[3:], nil, &out))
	must(t, json.Unmarshal([]byte(out.String()), result))
}

func TestCompareAndRemove(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	a, c := startSite(t, "a")
	b, other := startSite(t, "b")
	root, err := mkdir(ctx, c, cfs.RootIno, "run")
	must(t, err)
	_, err = mkdir(ctx, other, cfs.RootIno, "run")
	must(t, err)
	w := &sharedWorker{c: c, root: root, rng: rand.New(rand.NewPCG(1, 1))}
	for range 100 {
		w.step(ctx)
	}
	if must(t, w.err); w.changes < 20 {
		t.Errorf("only %d changes succeeded", w.changes)
	}

	var same, different comparison
	step(t, compareStep, plan{Dir: "run", Sites: []sitePlan{a, a}}, &same)
	step(t, compareStep, plan{Dir: "run", Sites: []sitePlan{b, a}}, &different)
	if same.Paths < 5 || same.Differing != 0 {
		t.Errorf("comparing a site with itself gave %+v", same)
	}
	if different.Differing != same.Paths || strings.Count(different.Differences, "b: missing") != same.Paths-1 {
		t.Errorf("comparing %d paths with an empty directory gave %+v", same.Paths, different)
	}
	step(t, removeStep, plan{Dir: "run", Sites: []sitePlan{a, b}}, new(struct{}))
	if _, err := c.Lookup(ctx, cfs.RootIno, "run"); !errors.Is(err, cfs.NotFound) {
		t.Errorf("after the removal, Lookup returned %v", err)
	}
}

func TestTreeShowsEveryChange(t *testing.T) {
	t.Parallel()
	ctx, cred := t.Context(), cfs.Cred{}
	_, c := startSite(t, "a")
	a, err := c.Create(ctx, cred, cfs.RootIno, "file", cfs.ModeRegular|0o644, 0, "", true)
	must(t, err)
	set := func(mask cfs.SetMask, to cfs.Attr) error {
		_, err := c.SetAttr(ctx, cred, a.Ino, mask, to)
		return err
	}
	write := func(text string) error {
		f, err := c.Open(ctx, a.Ino, unix.O_WRONLY)
		must(t, err)
		_, err = f.Write(ctx, []byte(text), readBytes+1)
		return cmp.Or(err, f.Close(ctx), set(cfs.SetMtime, cfs.Attr{}))
	}
	var last tree
	for i, change := range []func() error{
		func() error { return write("a") },
		func() error { return write("b") },
		func() error { return set(cfs.SetMode, cfs.Attr{Mode: 0o600}) },
		func() error { return set(cfs.SetUID, cfs.Attr{UID: 1}) },
		func() error { return set(cfs.SetGID, cfs.Attr{GID: 1}) },
		func() error { return set(cfs.SetMtime, cfs.Attr{MtimeNS: 1}) },
		func() error { return c.SetXattr(ctx, cred, a.Ino, "user.x", []byte("1"), 0) },
		func() error { return c.SetXattr(ctx, cred, a.Ino, "user.x", []byte("2"), 0) },
		func() error { _, err := c.Link(ctx, cred, a.Ino, cfs.RootIno, "link"); return err },
	} {
		now := tree{}
		must(t, cmp.Or(change(), now.read(ctx, c, cfs.RootIno, "", "file")))
		if maps.Equal(now, last) {
			t.Errorf("change %d does not show in %v", i, now)
		}
		last = now
	}
}

func TestHelperRejectsBadArguments(t *testing.T) {
	for _, args := range [][]string{nil, {workStep}, {workStep, "{"}, {removeStep, `{"Sites":[{},{}]}`}, {"other", `{"Dir":"d","Sites":[{},{}]}`}} {
		if err := runStep(t.Context(), args, nil, io.Discard); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}
