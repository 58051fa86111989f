package nfs

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/vfs"
)

const (
	// nfsWalkFiles is the default of -tree.files. It exceeds the files that a gateway keeps open.
	nfsWalkFiles = 2 * vfs.DefaultMaxOpenFiles
	// nfsWalkCapBytes is the limit that docs/reference/nfs.md states for any walk. A short walk
	// must also stay within nfsBaseBytes and nfsFileBytes for each file.
	nfsWalkCapBytes            = 512 << 20
	nfsBaseBytes, nfsFileBytes = 96 << 20, 4 << 10
	// nfsSpareFDs allows for further connections to the cluster.
	nfsSpareFDs = 32
	// nfsWalkCalls is the number of calls in flight.
	nfsWalkCalls = 16
)

// A client lists, looks up and reads every file of a tree. The tree includes one large directory
// of hard links, whose listing must have each name once.
func TestNFSWalkMemory(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if harness.InNamespaces(t) {
		return
	}
	files := cmp.Or(*harness.TreeFiles, nfsWalkFiles)
	c := harness.Start(t, func(s *cluster.Spec) { s.Nodes, s.Devices = 1, 1 })
	names := createNFSTree(t, c, files)
	g := harness.StartNFS(t, c, "a", "", harness.ExportAll)
	u := harness.DialNFS(t, g.Addr, "/")
	gateway, err := procfs.NewProc(g.Process.PID)
	must(t, err)
	fdsBefore, err := gateway.FileDescriptorsLen()
	must(t, err)

	began := time.Now()
	if read := readTree(u, u.Root); read != names {
		t.Errorf("the walk read %d files, want %d", read, names)
	}
	status, err := gateway.NewStatus()
	must(t, err)
	fds, err := gateway.FileDescriptorsLen()
	must(t, err)
	t.Logf("%d names in %v: at most %d MiB; %d descriptors", names, time.Since(began), status.VmHWM>>20, fds)
	if limit := min(nfsWalkCapBytes, nfsBaseBytes+nfsFileBytes*uint64(files)); status.VmHWM > limit {
		t.Errorf("the gateway used more than %d MiB", limit>>20)
	}
	if fds > fdsBefore+nfsSpareFDs {
		t.Errorf("the gateway had only %d descriptors before the walk", fdsBefore)
	}
}

// createNFSTree creates empty files and their links, and returns the number of their names.
func createNFSTree(t *testing.T, c *cluster.Cluster, files int) (names int) {
	ctx := t.Context()
	writer, err := client.New(ctx, client.Config{Servers: c.Addrs(), WriteBehind: true})
	must(t, err)
	defer func() { must(t, writer.Close(context.Background())) }()
	create := func(dir cfs.Ino, name string, mode uint32) cfs.Ino {
		a, err := writer.Create(ctx, cfs.Cred{}, dir, name, mode|0o755, 0, "", true)
		must(t, err)
		return a.Ino
	}
	var dir cfs.Ino
	var targets []cfs.Ino
	for i := range files {
		if i%harness.TreeDirFiles == 0 {
			dir = create(cfs.RootIno, fmt.Sprint("d", i/harness.TreeDirFiles), cfs.ModeDir)
		}
		if ino := create(dir, fmt.Sprint("file-", i), cfs.ModeRegular); i%100 == 0 {
			targets = append(targets, ino)
		}
	}
	dir = create(cfs.RootIno, "links", cfs.ModeDir)
	var links errgroup.Group
	links.SetLimit(8 * nfsWalkCalls)
	for i := range files / 10 {
		links.Go(func() error {
			_, err := writer.Link(ctx, cfs.Cred{}, targets[i%len(targets)], dir, fmt.Sprint("link-", i))
			return err
		})
	}
	must(t, links.Wait())
	return files + files/10
}

// readTree reads the files below a directory, and returns how many there are. Their names have a
// hyphen, and those of directories do not.
func readTree(u *harness.NFSClient, dir nfsclient.Handle) (files int) {
	ctx, seen := u.T.Context(), map[string]bool{}
	var calls errgroup.Group
	calls.SetLimit(nfsWalkCalls)
	for at := new(nfsclient.Cursor); !at.EOF; {
		entries, err := u.ReadDir(ctx, dir, at, 32<<10, true)
		must(u.T, err)
		for _, e := range entries {
			if seen[e.Name] {
				u.T.Fatalf("%q is listed twice", e.Name)
			}
			switch seen[e.Name] = true; {
			case strings.HasPrefix(e.Name, "."):
			case strings.Contains(e.Name, "-"):
				files++
				calls.Go(func() error {
					file, _, err := u.Lookup(ctx, dir, e.Name)
					if err == nil {
						_, _, err = u.Read(ctx, file, make([]byte, 1), 0)
					}
					return err
				})
			default:
				below, _, err := u.Lookup(ctx, dir, e.Name)
				must(u.T, err)
				files += readTree(u, below)
			}
		}
	}
	must(u.T, calls.Wait())
	return files
}
