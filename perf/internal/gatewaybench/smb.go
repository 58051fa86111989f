package gatewaybench

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// The engines are also the names of the shares.
	enginePlain, engineModule = "plain", "module"
	// maxSMBDepth is within the client's credits.
	maxSMBDepth = 64
	// smbCreates bounds a series of creates, so that an empty directory stays small.
	smbCreates = 300
	// rivalInterval is the pause between the creates of the second mount.
	rivalInterval = 10 * time.Millisecond
	// noDir is the directory size of a workload that needs no directory.
	noDir = -1
)

// SMB compares a Samba share that loads the module at modulePath with a plain share. files is the
// size of the large directory.
func SMB(opt Options, modulePath string, files int) (*Bench, error) {
	if err := cmp.Or(opt.checkFileSize(), opt.check(maxSMBDepth)); err != nil {
		return nil, err
	}
	if files < 1 {
		return nil, cfs.Errorf("--files", cfs.Usage, "invalid value %d: want at least 1", files)
	}
	module, err := filepath.Abs(modulePath)
	if err == nil {
		_, err = os.Stat(module)
	}
	if err != nil {
		return nil, cfs.Errorf("--module", cfs.KindOf(err), `%w; "make smb" builds the module`, err)
	}
	b := &Bench{
		Name: "smb", Mounts: true, opt: opt, sizeFlag: "--file", prewriteBytes: prewriteBytes(2, opt.LargeBytes),
		Description: fmt.Sprintf("SMB 3 with a file of %s and a directory of %d files on %d nodes in %s", opt.LargeBytes, files, nodes, opt.Dir),
	}
	// A job's base is the job for its share in bases. Without one, the plain share is the base.
	type pair struct{ plain, module *Job }
	compare := func(op string, dirFiles int, work func(*smbLoad, context.Context) error, bases pair) pair {
		connect := smbConnector(module, op, dirFiles)
		plain := b.addJob(Job{Op: op, Engine: enginePlain, Base: bases.plain}, connect, work)
		return pair{plain, b.addJob(Job{Op: op, Engine: engineModule, Base: cmp.Or(bases.module, plain)}, connect, work)}
	}
	compare("write", noDir, (*smbLoad).write, pair{})
	compare("read", noDir, (*smbLoad).read, pair{})
	// Samba alone cannot clone on a mount.
	b.addJob(Job{Op: "clone", Engine: engineModule}, smbConnector(module, "clone", noDir), (*smbLoad).clone)
	compare("create-first", files, (*smbLoad).createFirst, pair{})
	empty := compare("create-empty", 0, (*smbLoad).createSeries, pair{})
	compare("create-large", files, (*smbLoad).createSeries, empty)
	empty = compare("shared-empty", 0, (*smbLoad).createShared, pair{})
	compare("shared-large", files, (*smbLoad).createShared, empty)
	return b, nil
}

// smbLoad runs a workload on one share.
type smbLoad struct {
	*jobRun
	c         *smb2client.Client
	largeFile string
	prefix    string // of the names that the workload creates
	dir       string // in which it creates them
}

// smbConnector returns a function that prepares a directory of dirFiles files, and then connects to
// a new smbd on a new mount. All jobs share the large directory.
func smbConnector(module, op string, dirFiles int) func(context.Context, *jobRun) (*smbLoad, error) {
	return func(ctx context.Context, r *jobRun) (*smbLoad, error) {
		l := &smbLoad{jobRun: r, largeFile: r.engine + ".dat", prefix: r.engine + "-" + op, dir: "large"}
		if dirFiles == 0 {
			l.dir = l.prefix
		}
		if dirFiles != noDir {
			if err := r.populate(ctx, "", l.dir, dirFiles); err != nil {
				return nil, err
			}
		}
		m, err := r.mount(ctx, "mnt")
		if err != nil {
			return nil, err
		}
		s := r.cluster.SMBServer("bench")
		if s != nil {
			err = s.Start(ctx)
		} else {
			s, err = r.cluster.StartSMB(ctx, "bench", cluster.SMBSpec{Module: module, Shares: []cluster.SMBShare{
				{Name: enginePlain, Path: m.Point, WithoutModule: true},
				{Name: engineModule, Path: m.Point},
			}})
		}
		if err != nil {
			return nil, err
		}
		r.cleanup(func() error { s.Stop(); return nil })
		if l.c, err = smb2client.Dial(ctx, s.Addr, r.engine, cluster.SMBUser, s.Password); err != nil {
			return nil, cfs.Errorf("", cfs.Unavailable, "%w; smbd's log ends with:\n%s", err, cluster.Tail(s.LogPath(), 4))
		}
		r.cleanup(func() error { l.c.Close(); return nil })
		return l, nil
	}
}

func (l *smbLoad) write(ctx context.Context) error {
	return l.transfer(ctx, smb2client.New, func(f *smb2client.File, buf []byte, off int64) error {
		binary.LittleEndian.PutUint64(buf, uint64(off)+1)
		return f.WriteAt(ctx, buf, off)
	})
}

func (l *smbLoad) read(ctx context.Context) error {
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
func (l *smbLoad) transfer(ctx context.Context, how smb2client.Disposition, move func(f *smb2client.File, buf []byte, off int64) error) error {
	buffers := make([]byte, l.Depth*blockBytes)
	benchutil.Fill(buffers, l.Seed)
	return l.measure(func() error {
		f, err := l.c.Open(ctx, l.largeFile, how)
		if err != nil {
			return err
		}
		err = l.eachBlock(func(worker int, off int64) error { return move(f, buffers[worker*blockBytes:][:blockBytes], off) })
		if err == nil && how == smb2client.New {
			err = f.Flush(ctx)
		}
		return errors.Join(err, f.Close(ctx))
	})
}

// clone measures a durable clone of the large file, and the growth of the data on the devices.
func (l *smbLoad) clone(ctx context.Context) error {
	before, err := benchutil.DeviceUsage(ctx, l.cluster.Addrs()[0])
	if err != nil {
		return err
	}
	start, size := time.Now(), int64(l.LargeBytes)
	from, err := l.c.Open(ctx, l.largeFile, smb2client.Existing)
	if err != nil {
		return err
	}
	to, err := l.c.Open(ctx, l.prefix, smb2client.New)
	if err != nil {
		return err
	}
	if err := errors.Join(to.Truncate(ctx, size), to.Clone(ctx, 0, from, 0, size), to.Flush(ctx)); err != nil {
		return err
	}
	l.sample.Elapsed = time.Since(start)
	after, err := benchutil.DeviceUsage(ctx, l.cluster.Addrs()[0])
	l.sample.Growth = new(float64(max(after.LiveBytes, before.LiveBytes)-before.LiveBytes) / float64(size))
	for off, buf := int64(0), make([]byte, smallBytes); off < size && err == nil; off += blockBytes {
		err = readStamped(ctx, to, buf, off)
	}
	return err
}

// create creates and closes an empty file.
func (l *smbLoad) create(ctx context.Context, i int) error {
	f, err := l.c.Open(ctx, fmt.Sprintf("%s/%s-%d.txt", l.dir, l.prefix, i), smb2client.New)
	if err != nil {
		return err
	}
	return f.Close(ctx)
}

func (l *smbLoad) createFirst(ctx context.Context) error {
	return l.recordLatency(func() error { return l.create(ctx, 0) })
}

// createSeries measures the creates that follow the first, one at a time.
func (l *smbLoad) createSeries(ctx context.Context) error {
	err := l.create(ctx, 0)
	start := time.Now()
	for i := 1; err == nil && i <= smbCreates && l.sample.Elapsed < l.Runtime; i++ {
		err = l.recordLatency(func() error { return l.create(ctx, i) })
		l.sample.Ops, l.sample.Elapsed = float64(i), time.Since(start)
	}
	return err
}

// createShared is createSeries while a second mount creates files in the same directory.
func (l *smbLoad) createShared(ctx context.Context) error {
	m, err := l.mount(ctx, "rival")
	if err != nil {
		return err
	}
	create := func(i int) error {
		return os.WriteFile(filepath.Join(m.Point, l.dir, fmt.Sprintf("%s-rival-%d", l.prefix, i)), nil, 0o644)
	}
	running, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func(err error) {
		for i := 1; err == nil && ctxtime.Sleep(running, rivalInterval) == nil; i++ {
			err = create(i)
		}
		done <- err
	}(create(0))
	err = l.createSeries(ctx)
	stop()
	return errors.Join(err, <-done)
}
