package perf

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/sdk"
)

const (
	opClone = "clone"
	// smbLargeDir is the directory with SMBConfig.Files files. Both shares use it.
	smbLargeDir = "large"
	// smbCreates bounds a series of creates, so that an empty directory stays small.
	smbCreates = 300
	// rivalInterval is the pause between the creates of the second mount.
	rivalInterval = 10 * time.Millisecond
)

// smbWorkload is one workload of BenchSMB.
type smbWorkload struct {
	name    string
	prepare func(*smbLoad, context.Context) error // if set, runs before the mount starts
	run     func(*smbLoad, context.Context) (Values, error)
	ratioTo string // a workload of the same share; if empty, the same workload without the module
}

// smbWorkloads run in this order. Reads and clones use the file that the write has left.
var smbWorkloads = []smbWorkload{
	{ShapeWrite, nil, (*smbLoad).write, ""},
	{ShapeRead, nil, (*smbLoad).read, ""},
	{opClone, nil, (*smbLoad).clone, ""},
	{"create-first", (*smbLoad).useLargeDir, (*smbLoad).createFirst, ""},
	{"create-empty", (*smbLoad).useEmptyDir, (*smbLoad).createSeries, ""},
	{"create-large", (*smbLoad).useLargeDir, (*smbLoad).createSeries, "create-empty"},
	{"shared-empty", (*smbLoad).useEmptyDir, (*smbLoad).createShared, ""},
	{"shared-large", (*smbLoad).useLargeDir, (*smbLoad).createShared, "shared-empty"},
}

// smbLoad runs one workload on one share.
type smbLoad struct {
	cfg       *SMBConfig
	cluster   *cluster.Cluster
	c         *smb2client.Client
	largeFile string
	prefix    string // of the names that the workload creates
	dir       string // in which it creates them
}

func (l *smbLoad) write(ctx context.Context) (Values, error) {
	return l.transfer(ctx, smb2client.New, func(f *smb2client.File, buf []byte, off int64) error {
		binary.LittleEndian.PutUint64(buf, uint64(off)+1)
		return f.WriteAt(ctx, buf, off)
	})
}

func (l *smbLoad) read(ctx context.Context) (Values, error) {
	return l.transfer(ctx, smb2client.Existing, func(f *smb2client.File, buf []byte, off int64) error {
		return readStamped(ctx, f, buf, off)
	})
}

// readStamped reads a block of the large file. Checking only its stamp keeps the client cheap.
func readStamped(ctx context.Context, f *smb2client.File, buf []byte, off int64) error {
	n, err := f.ReadAt(ctx, buf, off)
	if err == nil && (n != len(buf) || binary.LittleEndian.Uint64(buf) != uint64(off)+1) {
		return cfs.Errorf("read", cfs.Corrupt, "the %d bytes at %d differ from those written", n, off)
	}
	return err
}

// transfer calls move for each block of the large file, and flushes the file if it is new.
func (l *smbLoad) transfer(ctx context.Context, how smb2client.Disposition, move func(f *smb2client.File, buf []byte, off int64) error) (Values, error) {
	buffers := make([]byte, l.cfg.Depth*largeBytes)
	fill(buffers, l.cfg.Seed)
	start := time.Now()
	f, err := l.c.Open(ctx, l.largeFile, how)
	if err != nil {
		return nil, err
	}
	var next atomic.Int64
	err = inParallel(l.cfg.Depth, func(worker int, stop *atomic.Bool) error {
		for {
			off := next.Add(largeBytes) - largeBytes
			if stop.Load() || off >= int64(l.cfg.FileBytes) {
				return nil
			}
			if err := move(f, buffers[worker*largeBytes:][:largeBytes], off); err != nil {
				return err
			}
		}
	})
	if err == nil && how == smb2client.New {
		err = f.Flush(ctx)
	}
	err = errors.Join(err, f.Close(ctx))
	return Values{BytesPerSecond: float64(l.cfg.FileBytes) / time.Since(start).Seconds()}, err
}

// clone measures a durable clone of the large file, and the growth of the data on the devices.
func (l *smbLoad) clone(ctx context.Context) (Values, error) {
	before, err := inspect(ctx, l.cluster.Addrs()[0])
	if err != nil {
		return nil, err
	}
	start, size := time.Now(), int64(l.cfg.FileBytes)
	from, err := l.c.Open(ctx, l.largeFile, smb2client.Existing)
	if err != nil {
		return nil, err
	}
	to, err := l.c.Open(ctx, l.prefix, smb2client.New)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(to.Truncate(ctx, size), to.Clone(ctx, 0, from, 0, size), to.Flush(ctx)); err != nil {
		return nil, err
	}
	seconds := time.Since(start).Seconds()
	after, err := inspect(ctx, l.cluster.Addrs()[0])
	for off, buf := int64(0), make([]byte, smallBytes); off < size && err == nil; off += largeBytes {
		err = readStamped(ctx, to, buf, off)
	}
	grownBytes := max(after.liveBytes, before.liveBytes) - before.liveBytes
	return Values{Seconds: seconds, LiveBytes: float64(grownBytes) / float64(size)}, err
}

func (l *smbLoad) useEmptyDir(ctx context.Context) error { return l.useDir(ctx, l.prefix, 0) }

func (l *smbLoad) useLargeDir(ctx context.Context) error {
	return l.useDir(ctx, smbLargeDir, l.cfg.Files)
}

// useDir selects a directory. If it is missing, another client creates it with that many files.
func (l *smbLoad) useDir(ctx context.Context, dir string, files int) error {
	l.dir = dir
	c, err := sdk.Dial(ctx, sdk.Config{Servers: l.cluster.Addrs(), DisableTLS: true, User: &sdk.User{}, WriteBehind: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	if _, err = c.Stat(ctx, dir); errors.Is(err, os.ErrNotExist) {
		err = c.Mkdir(ctx, dir, 0o755)
		for i := 0; i < files && err == nil; i++ {
			err = c.WriteFile(ctx, path.Join(dir, listedName(i)), nil, 0o644)
		}
	}
	return errors.Join(err, c.Close(ctx))
}

// create creates and closes an empty file, and returns the time taken in microseconds.
func (l *smbLoad) create(ctx context.Context, i int) (float64, error) {
	start := time.Now()
	f, err := l.c.Open(ctx, fmt.Sprintf("%s/%s-%d.txt", l.dir, l.prefix, i), smb2client.New)
	if err == nil {
		err = f.Close(ctx)
	}
	return micros(time.Since(start)), err
}

func (l *smbLoad) createFirst(ctx context.Context) (Values, error) {
	took, err := l.create(ctx, 0)
	return Values{P50: took}, err
}

// createSeries measures the creates that follow the first, one at a time.
func (l *smbLoad) createSeries(ctx context.Context) (Values, error) {
	if _, err := l.create(ctx, 0); err != nil {
		return nil, err
	}
	var times []float64
	start := time.Now()
	for len(times) == 0 || len(times) < smbCreates && time.Since(start) < time.Duration(l.cfg.Runtime) {
		took, err := l.create(ctx, len(times)+1)
		if err != nil {
			return nil, err
		}
		times = append(times, took)
	}
	median, _ := Median(times)
	return Values{IOPS: float64(len(times)) / time.Since(start).Seconds(), P50: median}, nil
}

// createShared is createSeries while a second mount creates files in the same directory.
func (l *smbLoad) createShared(ctx context.Context) (Values, error) {
	m, err := l.cluster.Mount(ctx, "rival")
	if err != nil {
		return nil, err
	}
	create := func(i int) error {
		return os.WriteFile(filepath.Join(m.Point, l.dir, fmt.Sprintf("%s-rival-%d", l.prefix, i)), nil, 0o644)
	}
	running, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func(err error) {
		for i := 1; err == nil && pause(running, rivalInterval) == nil; i++ {
			err = create(i)
		}
		done <- err
	}(create(0))
	v, err := l.createSeries(ctx)
	stop()
	return v, errors.Join(err, <-done, m.Unmount(context.WithoutCancel(ctx)))
}
