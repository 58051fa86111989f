package client_test

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
)

const filesPerSmallDir = 8

// writeSmallDirs writes a tree with as many directories on each level as widths says, and returns
// its directories, the top first.
func writeSmallDirs(t *testing.T, c *client.Client, parent cfs.Ino, name string, widths ...int) (dirs []cfs.Ino) {
	dir, err := c.Create(t.Context(), me, parent, name, cfs.ModeDir|0o755, 0, "", true)
	must(t, err)
	for i := range filesPerSmallDir {
		untar(t, c, dir.Ino, fmt.Sprint("f", i), []byte("data"))
	}
	dirs = []cfs.Ino{dir.Ino}
	for i := 0; len(widths) > 0 && i < widths[0]; i++ {
		dirs = append(dirs, writeSmallDirs(t, c, dir.Ino, fmt.Sprint("d", i), widths[1:]...)...)
	}
	return dirs
}

// removeTree does what rm -r does. It calls entered, which may skip a directory's entries.
func removeTree(t *testing.T, c *client.Client, parent cfs.Ino, name string, entered func(cfs.Ino) bool) {
	ctx := t.Context()
	a, err := c.Lookup(ctx, parent, name)
	must(t, err)
	if !a.IsDir() {
		must(t, c.Unlink(ctx, me, parent, name))
		return
	}
	entries(t, c, a.Ino) // GNU rm first checks whether the directory is empty.
	all := entries(t, c, a.Ino)
	if !entered(a.Ino) {
		return
	}
	for _, e := range all {
		removeTree(t, c, a.Ino, e.Name, entered)
	}
	if err := c.Rmdir(ctx, me, parent, name); cfs.KindOf(err) != cfs.NotEmpty {
		must(t, err)
	}
}

func TestRemovalAcquiresDirectoriesAhead(t *testing.T) {
	for _, c := range []struct {
		name    string
		age     time.Duration
		perFile float64
	}{{"old tree", time.Minute, 0.03}, {"fresh tree of another mount", 2 * time.Second, 0.25}} {
		runInBubble(t, c.name, func(t *testing.T) {
			cl := newCluster(t, oneDevice)
			writer, top := cl.mountWriteBehind(t)
			files := filesPerSmallDir * len(writeSmallDirs(t, writer, top, "tree", 8, 8, 5))
			must(t, writer.SyncAll(t.Context()))
			time.Sleep(c.age)
			remover, _ := cl.mountWriteBehind(t)
			_, commands := cl.countCommands()
			removeTree(t, remover, top, "tree", func(cfs.Ino) bool { return true })
			must(t, remover.SyncAll(t.Context()))
			t.Logf("%d commands for %d files", commands(), files)
			if float64(commands()) > c.perFile*float64(files) {
				t.Errorf("want at most %v commands for a file", c.perFile)
			}
			if left := entries(t, writer, top); len(left) > 0 {
				t.Errorf("left: %v", left)
			}
		})
	}
}

func TestRemovalLeavesDirectoriesOfWorkingClients(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cl, ctx := newCluster(t, oneDevice), t.Context()
		job, top := cl.mountWriteBehind(t)
		dirs := writeSmallDirs(t, job, top, "tree", 40)
		must(t, job.SyncAll(ctx))
		listed := entries(t, job, dirs[0])
		var subdirs []cfs.Ino
		for _, e := range listed {
			if e.Mode&cfs.ModeType == cfs.ModeDir {
				subdirs = append(subdirs, e.Ino)
			}
		}
		writing, unlinking, idle := subdirs[20], subdirs[25], subdirs[30]
		log, err := job.Create(ctx, me, writing, "log", cfs.ModeRegular|0o644, 0, "", true)
		must(t, err)
		f := job.OpenNew(log, unix.O_WRONLY)
		write(t, f, []byte("line"), 0)
		time.Sleep(3 * time.Second)
		must(t, job.Unlink(ctx, me, unlinking, "f0"))
		must(t, job.SyncAll(ctx))

		reader, _ := cl.mountWriteBehind(t)
		listing, reading := subdirs[15], subdirs[35]
		entries(t, reader, listing)
		_, err = reader.Lookup(ctx, reading, "f0")
		must(t, err)

		remover, _ := cl.mountWriteBehind(t)
		removeTree(t, remover, top, "tree", func(dir cfs.Ino) bool {
			a, err := remover.GetAttr(ctx, dir)
			must(t, err)
			inUse := dir == writing || dir == unlinking || dir == listing || dir == reading
			if acquired := a.Owner == remover.Session(); inUse && acquired || dir == idle && !acquired {
				t.Errorf("directory %d is in use: %v, and acquired: %v", dir, inUse, acquired)
			}
			return !inUse
		})
		must(t, f.Close(ctx))
	})
}
