package costs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	listedFiles = 500
	smallFiles  = 10
	smallBytes  = 4 << 10
	largeBytes  = 16 << 20
	// callBytes is the size of an application's large read or write.
	callBytes = 8 << 20
)

// driver does work in one directory, with the calls of its protocol's usual client. It is safe for
// concurrent use. A change may be buffered until sync.
type driver interface {
	// list reads the directory with the files' attributes, as ls -l does, and returns the sizes.
	list(ctx context.Context) ([]int64, error)
	// open opens a file for reading and closes it. It returns the size.
	open(ctx context.Context, name string) (int64, error)
	read(ctx context.Context, name string, buf []byte) error
	// write creates a file.
	write(ctx context.Context, name string, data []byte) error
	rename(ctx context.Context, from, to string) error
	remove(ctx context.Context, name string) error
	// sync makes the changes of the named files durable.
	sync(ctx context.Context, names []string) error
}

// work is an ordinary job in a directory of its own.
type work struct {
	name, what   string
	files, bytes int  // the number of files and the size of each
	creates      bool // the directory starts empty; otherwise another user has written the files
	changes      bool // the directory cannot be used again
	again        bool // the measured run is the second
	mountOnly    bool
	run          func(*trial, context.Context) error
	// least has the counts that prove that the work is done and counted.
	least Cost
}

var works = []work{
	{name: "list", what: "list 500 files with their attributes", files: listedFiles, bytes: smallBytes,
		run: (*trial).list, least: Cost{Queries: 1, Trips: 1}},
	{name: "read-small", what: "read 10 files of 4 KiB", files: smallFiles, bytes: smallBytes,
		run: (*trial).read, least: Cost{Queries: 1, Trips: 1}},
	{name: "open-again", what: "open 10 unchanged files again", files: smallFiles, bytes: smallBytes, again: true,
		run: (*trial).open},
	{name: "write-small", what: "write 10 files of 4 KiB", files: smallFiles, bytes: smallBytes, creates: true, changes: true,
		run: (*trial).write, least: Cost{Entries: 1, Trips: 1}},
	{name: "rename", what: "rename 10 files", files: smallFiles, bytes: smallBytes, changes: true,
		run: (*trial).rename, least: Cost{Entries: 1, Trips: 1}},
	{name: "remove", what: "remove 10 files", files: smallFiles, bytes: smallBytes, changes: true,
		run: (*trial).remove, least: Cost{Entries: 1, Trips: 1}},
	{name: "read-large", what: "read 16 MiB", files: 1, bytes: largeBytes,
		run: (*trial).read, least: Cost{Gets: 4, Trips: 2}},
	{name: "write-large", what: "write 16 MiB", files: 1, bytes: largeBytes, creates: true, changes: true,
		run: (*trial).write, least: Cost{Entries: 1, Puts: 6, Trips: 2}},
	{name: "read-direct", what: "read 16 MiB with O_RDWR|O_DIRECT", files: 1, bytes: largeBytes, mountOnly: true,
		run: (*trial).readDirect, least: Cost{Gets: 2, Trips: 2}},
	{name: "write-direct", what: "write 16 MiB with O_DIRECT|O_DSYNC", files: 1, bytes: largeBytes, changes: true, mountOnly: true,
		run: (*trial).writeDirect, least: Cost{Entries: 1, Puts: 6, Trips: 2}},
}

func workOf(name string) *work {
	if i := slices.IndexFunc(works, func(w work) bool { return w.name == name }); i >= 0 {
		return &works[i]
	}
	return nil
}

// trial is one run of a work through one driver.
type trial struct {
	driver driver
	names  []string
	data   []byte // the content of each file
	buf    []byte // of the same size; both are aligned for direct I/O
}

func fileNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("file-%04d", i)
	}
	return names
}

func (t *trial) each(do func(name string) error) error {
	for _, name := range t.names {
		if err := do(name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// populate writes the files, several at a time.
func (t *trial) populate(ctx context.Context) error {
	const writers = 16
	err := benchutil.Parallel(writers, func(i int, stop *atomic.Bool) (err error) {
		for ; i < len(t.names) && err == nil && !stop.Load(); i += writers {
			err = t.driver.write(ctx, t.names[i], t.data)
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.driver.sync(ctx, t.names)
}

func (t *trial) list(ctx context.Context) error {
	sizes, err := t.driver.list(ctx)
	if want := slices.Repeat([]int64{int64(len(t.data))}, len(t.names)); err == nil && !slices.Equal(sizes, want) {
		return fmt.Errorf("the listing has %d files, want %d of %d bytes", len(sizes), len(want), len(t.data))
	}
	return err
}

func (t *trial) open(ctx context.Context) error {
	return t.each(func(name string) error {
		size, err := t.driver.open(ctx, name)
		if err == nil && size != int64(len(t.data)) {
			return fmt.Errorf("the size is %d, want %d", size, len(t.data))
		}
		return err
	})
}

// verify calls read, which must fill a buffer with the files' content.
func (t *trial) verify(read func(buf []byte) error) error {
	clear(t.buf)
	err := read(t.buf)
	if err == nil && !bytes.Equal(t.buf, t.data) {
		return errors.New("the data differs from what was written")
	}
	return err
}

func (t *trial) read(ctx context.Context) error {
	return t.each(func(name string) error {
		return t.verify(func(buf []byte) error { return t.driver.read(ctx, name, buf) })
	})
}

func (t *trial) write(ctx context.Context) error {
	if err := t.each(func(name string) error { return t.driver.write(ctx, name, t.data) }); err != nil {
		return err
	}
	return t.driver.sync(ctx, t.names)
}

func (t *trial) rename(ctx context.Context) error {
	if err := t.each(func(name string) error { return t.driver.rename(ctx, name, name+".new") }); err != nil {
		return err
	}
	return t.driver.sync(ctx, nil)
}

func (t *trial) remove(ctx context.Context) error {
	if err := t.each(func(name string) error { return t.driver.remove(ctx, name) }); err != nil {
		return err
	}
	return t.driver.sync(ctx, nil)
}

func (t *trial) readDirect(context.Context) error {
	return t.verify(func(buf []byte) error { return t.driver.(*mountDriver).readDirect(t.names[0], buf) })
}

func (t *trial) writeDirect(context.Context) error {
	return t.driver.(*mountDriver).writeDirect(t.names[0], t.data)
}
