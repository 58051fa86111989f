package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/verify/fsx"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// defaultFSXOps is the number of operations without -fsx.ops.
const defaultFSXOps = 1500

// RunFSX runs fsx on one file. The dirs are the same directory on different mounts.
func RunFSX(t *testing.T, ops []fsx.Op, dirs ...string) {
	t.Helper()
	cfg := fsx.Config{Seed: NewSeed(t), Ops: ops, Count: cmp.Or(*FSXOps, defaultFSXOps), Progress: func(n int) { t.Logf("%d operations", n) }}
	for _, dir := range dirs {
		cfg.Paths = append(cfg.Paths, filepath.Join(dir, "fsx-"+filepath.Base(t.Name())))
	}
	if _, failure := fsx.Run(t.Context(), cfg); failure != nil {
		t.Errorf("%v\nthe last operations:\n%s", failure, strings.Join(failure.Last, "\n"))
	}
}

// FillSample fills a directory with every kind of file and attribute.
func FillSample(t *testing.T, dir string) {
	t.Helper()
	must(t, os.WriteFile(dir+"/large", posixcheck.Content(1, 5<<20), 0o644))
	Shell(t, dir, `mkdir -m 2750 sub; chown 7:8 sub; echo small >sub/small; chown 9:10 sub/small; chmod 4755 sub/small
		ln sub/small hard; ln -s sub/small soft; mkfifo fifo; mknod null c 1 3; cp /bin/echo program; : >empty
		echo x | dd of=sparse bs=1 seek=9000000 status=none; truncate -s 20M sparse; touch -h -d @1000000000 soft`)
	must(t, unix.Setxattr(dir+"/large", "user.note", []byte("kept"), 0))
	acl := []byte("\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x05\x00\x2a\x00\x00\x00" +
		"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x05\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff")
	must(t, unix.Setxattr(dir+"/sub", "system.posix_acl_default", acl, 0))
	must(t, unix.Setxattr(dir+"/empty", "system.posix_acl_access", acl, 0))
}

// WriteSmallFiles writes n files of 4 KiB, in directories of 20, without syncing them.
func WriteSmallFiles(t *testing.T, root string, n int) {
	t.Helper()
	for i := range n {
		dir := filepath.Join(root, strconv.Itoa(i/20))
		must(t, os.MkdirAll(dir, 0o755))
		must(t, os.WriteFile(filepath.Join(dir, strconv.Itoa(i)), posixcheck.Content(uint64(i), 4<<10), 0o644))
	}
}

// WriteBacklog writes 24 MiB in files of several sizes, and appends to one file between them.
func WriteBacklog(t *testing.T, dir string) *Manifest {
	t.Helper()
	r := NewManifest()
	var log []byte
	for i := range 48 {
		r.Fill(t, dir, fmt.Sprint("part-", i), 2, 256<<10+i)
		line := fmt.Appendln(nil, i)
		f := posixcheck.Open(t, dir+"/log", unix.O_CREAT|unix.O_APPEND|unix.O_WRONLY, 0o644)
		_, err := f.Write(line)
		must(t, errors.Join(err, f.Close()))
		log = append(log, line...)
	}
	r.Add("log", log)
	return r
}

// KeepOverwriting overwrites random blocks of a file until stop is called.
func KeepOverwriting(t *testing.T, path string, size int) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var writer errgroup.Group
	writer.Go(func() error {
		const block = 128 << 10
		for rng := NewRand(1, 1); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteAt(posixcheck.Content(rng.Uint64(), block), int64(rng.IntN(size-block)))
			if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
				return err
			}
		}
		return nil
	})
	return func() {
		cancel()
		must(t, writer.Wait())
	}
}
