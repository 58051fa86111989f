package fuse

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"testing"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/mountctl"
)

// echoExplorer returns results that show the inode that it was asked about.
type echoExplorer struct{ identity cfs.UUID }

func (echoExplorer) ClusterID() string           { return "test" }
func (e echoExplorer) ClusterIdentity() cfs.UUID { return e.identity }

func (echoExplorer) LookupFold(_ context.Context, dir cfs.Ino, name string) ([]string, bool, error) {
	if name == "huge" {
		return nil, false, cfs.Unsupported
	}
	return []string{fmt.Sprint(name, " in ", uint64(dir))}, false, nil
}

func (echoExplorer) LookupInherited(context.Context, cfs.Cred, cfs.Ino, cfs.Ino, string) (cfs.Attr, error) {
	return cfs.Attr{}, cfs.NotFound
}

// Snapshots returns as many snapshots as the inode's number.
func (echoExplorer) Snapshots(_ context.Context, dir cfs.Ino) (all []cfs.Snapshot, _ error) {
	for i := range uint64(dir) {
		all = append(all, cfs.Snapshot{ID: 10 * (i + 1), CreatedNS: int64(i), Name: fmt.Sprintf("%0255d", i)})
	}
	return all, nil
}

// rootIoctl makes a request on the root of a mount of the directory root.
func rootIoctl(e explorer, root cfs.Ino, flags uint32, cmd mountctl.Command, prefix []byte) ([]byte, syscall.Errno) {
	b := newMemFS().backend()
	b.explorer = e
	fs := newFileSystem(rootedAt(b, root), slog.New(slog.DiscardHandler), NewMetrics(nil))
	arg, out := make([]byte, cmd.Size()), bytes.Repeat([]byte{0xff}, cmd.Size())
	copy(arg, prefix)
	in := &gofuse.IoctlIn{InHeader: gofuse.InHeader{NodeId: uint64(cfs.RootIno)}, Cmd: uint32(cmd), Flags: flags}
	return out, syscall.Errno(fs.Ioctl(nil, in, arg, nil, out))
}

func TestMountInfo(t *testing.T) {
	info := func(identity byte, root cfs.Ino) (fsid, rootIno uint64) {
		out, errno := rootIoctl(echoExplorer{cfs.UUID{identity}}, root, ioctlDir, mountctl.InfoCommand, nil)
		if errno != 0 || string(out[:8]) != "ClaudeFS" || binary.NativeEndian.Uint32(out[8:]) != mountctl.Version {
			t.Fatalf("reply %q, error %v", out, errno)
		}
		return binary.NativeEndian.Uint64(out[16:]), binary.NativeEndian.Uint64(out[24:])
	}
	whole, wholeRoot := info(1, 0)
	part, partRoot := info(1, 7)
	other, _ := info(2, 0)
	if whole != part || whole == other || wholeRoot != 1 || partRoot != 7 {
		t.Errorf("file system IDs %x, %x and %x; roots %d and %d", whole, part, other, wholeRoot, partRoot)
	}
	if _, errno := rootIoctl(echoExplorer{}, 0, 0, mountctl.InfoCommand, nil); errno != syscall.ENOTTY {
		t.Errorf("on a file: %v, want ENOTTY", errno)
	}
}

func TestLookupIoctl(t *testing.T) {
	for name, want := range map[string]syscall.Errno{"x": 0, "huge": syscall.EOPNOTSUPP, "a/b": syscall.EINVAL} {
		out, errno := rootIoctl(echoExplorer{}, 7, ioctlDir, mountctl.LookupCommand, append(make([]byte, 8), name...))
		if errno != want || errno == 0 && strings.TrimRight(string(out[8:]), "\x00") != "x in 7" {
			t.Errorf("%q: reply %q, error %v; want %v", name, out[:20], errno, want)
		}
	}
}

func TestSnapshotsIoctlPages(t *testing.T) {
	const total = 2*mountctl.SnapshotsPerCall + 1
	var got []cfs.Snapshot
	for after, more := uint64(0), true; more; after = got[len(got)-1].ID {
		out, errno := rootIoctl(echoExplorer{}, total, ioctlDir, mountctl.SnapshotsCommand, binary.NativeEndian.AppendUint64(nil, after))
		if errno != 0 {
			t.Fatal(errno)
		}
		more = binary.NativeEndian.Uint32(out[12:]) != 0
		for i := range int(binary.NativeEndian.Uint32(out[8:])) {
			row := out[16+272*i:][:272]
			name, _, _ := strings.Cut(string(row[16:]), "\x00")
			got = append(got, cfs.Snapshot{ID: binary.NativeEndian.Uint64(row), CreatedNS: int64(binary.NativeEndian.Uint64(row[8:])), Name: name})
		}
	}
	if want, _ := (echoExplorer{}).Snapshots(t.Context(), total); !slices.Equal(got, want) {
		t.Errorf("got %d snapshots that differ from the %d that exist", len(got), total)
	}
}
