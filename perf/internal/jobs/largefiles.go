package jobs

import (
	"cmp"
	"context"
	"errors"
	"os"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
)

// attrSettle exceeds the second for which some file systems cache a file's size.
const attrSettle = 1500 * time.Millisecond

// writeRanks opens a file for each rank, and then writes the records. A rank syncs and closes its
// file without waiting for the others.
func (t Trial) writeRanks(ctx context.Context, ranks, size int, path func(rank int) string, slot func(i int) int) (err error) {
	files := make([]*os.File, ranks)
	for r := range files {
		if files[r], err = os.OpenFile(path(r), os.O_WRONLY|os.O_CREATE, 0o644); err != nil {
			return err
		}
		defer files[r].Close() // for a rank that fails or has no records
	}
	return t.each(ctx, ranks, func(i int) error {
		_, err := files[i%ranks].WriteAt(record(i, size), int64(slot(i))*int64(size))
		if err == nil && i+ranks >= t.Ops {
			err = errors.Join(files[i%ranks].Sync(), files[i%ranks].Close())
		}
		return err
	})
}

// readRecords drops the cached pages of a file that holds all records, and reads it in order.
func readRecords(mount, size int) func(context.Context, Trial) error {
	return func(ctx context.Context, t Trial) error {
		f, err := os.Open(t.path(mount, 0))
		if err != nil {
			return err
		}
		defer f.Close()
		if err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
			return os.NewSyscallError("fadvise", err)
		}
		buf := make([]byte, size)
		err = t.each(ctx, 1, func(i int) error { return readRecord(f, buf, i) })
		return cmp.Or(err, verifySize(f, t.Ops*size))
	}
}

func verifySize(f *os.File, want int) error {
	info, err := f.Stat()
	if err == nil && info.Size() != int64(want) {
		return cfs.Errorf("verify "+f.Name(), cfs.Corrupt, "size is %d, want %d", info.Size(), want)
	}
	return err
}

// sharedFile interleaves the records of all ranks in one file, as IOR does, and reads it back.
func sharedFile(name string, records, size int) Job {
	write := func(ctx context.Context, t Trial) error {
		path := func(rank int) string { return t.path(rank%len(t.Dirs), 0) }
		return t.writeRanks(ctx, t.sharingRanks(), size, path, func(i int) int { return i })
	}
	return Job{Name: name, Ops: records, RecordBytes: size, Bandwidth: true, Steps: []Step{
		{Name: "write", Run: write}, {Name: "read", Access: ReadsOnSecond, Settle: attrSettle, Run: readRecords(1, size)},
	}}
}

// checkpoint writes a file for each rank, and loads them through mappings on the other mount.
func checkpoint() Job {
	write := func(ctx context.Context, t Trial) error {
		return t.writeRanks(ctx, minRanks, mib, func(r int) string { return t.path(0, r) }, func(i int) int { return i / minRanks })
	}
	load := func(ctx context.Context, t Trial) (err error) {
		for r := 0; r < min(minRanks, t.Ops) && err == nil; r++ {
			err = t.loadMapped(ctx, r)
		}
		return err
	}
	return Job{Name: "checkpoint", Ops: 1024, RecordBytes: mib, Bandwidth: true, Steps: []Step{
		{Name: "write", Run: write}, {Name: "mmap", Access: ReadsOnSecond, Run: load},
	}}
}

func (t Trial) loadMapped(ctx context.Context, rank int) (err error) {
	f, err := os.Open(t.path(1, rank))
	if err != nil {
		return err
	}
	defer f.Close()
	blocks := (t.Ops - rank + minRanks - 1) / minRanks
	m, err := unix.Mmap(int(f.Fd()), 0, blocks*mib, unix.PROT_READ, unix.MAP_PRIVATE)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	// A short file or a failed read raises SIGBUS.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if fault := recover(); fault != nil {
			err = cfs.Errorf("read the mapping of "+f.Name(), cfs.IO, "%v", fault)
		}
		err = errors.Join(err, unix.Munmap(m))
	}()
	for i := 0; i < blocks && err == nil; i++ {
		err = cmp.Or(ctx.Err(), verify(f.Name(), m[i*mib:][:mib], i*minRanks+rank, mib))
	}
	return err
}

// logFile appends lines. If watched is set, the other mount has the file open, as tail -f does.
func logFile(name string, watched bool) Job {
	const size = 100
	write := func(ctx context.Context, t Trial) error {
		f, err := os.OpenFile(t.path(0, 0), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		if err != nil {
			return err
		}
		if watched {
			watcher, err := os.Open(t.path(1, 0))
			if err != nil {
				return errors.Join(err, f.Close())
			}
			defer watcher.Close()
		}
		err = t.each(ctx, 1, func(i int) error {
			_, err := f.Write(record(i, size))
			return err
		})
		return errors.Join(err, f.Close())
	}
	return Job{Name: name, Ops: 100_000, RecordBytes: size, Steps: []Step{{Name: "append", Run: write, Check: readRecords(0, size)}}}
}
