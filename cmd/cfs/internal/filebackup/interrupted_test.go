package filebackup

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cmd/cfs/internal/restic"
	"github.com/claudefs/claudefs/internal/testkit"
)

// interruptingFS fails the first of all equal requests with EINTR, as restic does after a signal.
type interruptingFS struct {
	fuse.RawFileSystem
	seen sync.Map // holds requestKeys
}

type requestKey struct {
	opcode uint32
	node   uint64
	detail any
}

func (f *interruptingFS) interrupts(h *fuse.InHeader, detail any) bool {
	_, repeated := f.seen.LoadOrStore(requestKey{h.Opcode, h.NodeId, detail}, true)
	return !repeated
}

func (f *interruptingFS) Lookup(cancel <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if f.interrupts(h, name) {
		return fuse.EINTR
	}
	return f.RawFileSystem.Lookup(cancel, h, name, out)
}

func (f *interruptingFS) ListXAttr(cancel <-chan struct{}, h *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	if f.interrupts(h, len(dest)) {
		return 0, fuse.EINTR
	}
	return f.RawFileSystem.ListXAttr(cancel, h, dest)
}

func (f *interruptingFS) GetXAttr(cancel <-chan struct{}, h *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if f.interrupts(h, name) {
		return 0, fuse.EINTR
	}
	return f.RawFileSystem.GetXAttr(cancel, h, name, dest)
}

// openInterrupting mounts a directory through an interruptingFS, and opens the mount.
func openInterrupting(t *testing.T, dir string) *os.Root {
	t.Helper()
	testkit.NeedFUSE(t)
	loopback, err := fs.NewLoopbackRoot(dir)
	must(t, err)
	point := t.TempDir()
	// Without READDIRPLUS, a listed name needs a lookup too.
	server, err := fuse.NewServer(&interruptingFS{RawFileSystem: fs.NewNodeFS(loopback, &fs.Options{})}, point,
		&fuse.MountOptions{DirectMountStrict: true, DisableReadDirPlus: true})
	must(t, err)
	go server.Serve()
	t.Cleanup(func() { must(t, server.Unmount()) })
	must(t, server.WaitMount())
	root, err := os.OpenRoot(point)
	must(t, err)
	t.Cleanup(func() { must(t, root.Close()) })
	return root
}

func TestListCopierRepeatsInterruptedCalls(t *testing.T) {
	backup, target := t.TempDir(), t.TempDir()
	must(t, os.MkdirAll(backup+"/dir/tree", 0o755))
	names := []string{"dir/listed", "dir/tree/nested"}
	for _, name := range names {
		must(t, os.WriteFile(filepath.Join(backup, name), []byte(name), 0o644))
	}
	from := openInterrupting(t, backup)
	must(t, unix.Setxattr(backup+"/dir/listed", "trusted.note", []byte("kept"), 0))
	to, err := os.OpenRoot(target)
	must(t, err)
	defer to.Close()

	c := &listCopier{from: from, to: to, progress: func(string) {}}
	must(t, c.copyAll(t.Context(), &selection{paths: map[escaped]bool{"dir/listed": true}}))
	c.copyTree(t.Context(), "dir/tree", "dir/tree")
	must(t, c.group.Wait())

	if len(c.failed) > 0 {
		t.Fatalf("not restored: %v", c.failed)
	}
	for _, name := range names {
		if data, err := to.ReadFile(name); err != nil || string(data) != name {
			t.Errorf("%s holds %q, %v; want its name", name, data, err)
		}
	}
	note := make([]byte, len("kept"))
	if _, err := unix.Getxattr(target+"/dir/listed", "trusted.note", note); err != nil || string(note) != "kept" {
		t.Errorf("the extended attribute is %q, %v; want kept", note, err)
	}
}

func TestLocateCopiesRepeatsInterruptedCalls(t *testing.T) {
	const name = "id/files/\xe4"
	top := t.TempDir()
	must(t, os.MkdirAll(top+"/id/files", 0o755))
	must(t, os.WriteFile(filepath.Join(top, name), nil, 0o644))
	l := &locator{
		repository: openInterrupting(t, top),
		warn:       func(warning string) { t.Error(warning) },
		wanted:     map[string]bool{"id": true, "id/files": true, restic.JSONName(name): true},
		found:      map[copyKey][]string{},
		exact:      map[string]copyKey{},
	}
	l.walk(t.Context(), ".")
	if _, found := l.exact[name]; !found {
		t.Errorf("found %v, want %q", l.exact, name)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
