package costs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	// topDir holds the directories of all cases.
	topDir = "costs"
	// ownerUID writes the files that exist before the work, and workerUID does the work. Neither
	// root nor a file's owner would need its ACL.
	ownerUID, workerUID = 2000, 2001
	fileMode, dirMode   = 0o666, 0o777
	deviceBytes         = 2 << 30
	// caseTimeout ends a case that hangs.
	caseTimeout = 2 * time.Minute
)

// Bench is a cluster of three servers with a tap in front of each. It is not safe for concurrent
// use.
type Bench struct {
	cluster  *cluster.Cluster
	meter    meter
	stopTaps context.CancelFunc
	taps     sync.WaitGroup

	memory  []byte          // the files' content, followed by a buffer of the same size
	dirs    map[Case]string // those that are ready for a run
	created int             // numbers the directories and the front ends
}

// Start starts a cluster in dir, which it leaves to the caller to remove. program is the path of
// cfs, of this release or another. cfs-s3 must be beside it.
func Start(ctx context.Context, program, dir string) (*Bench, error) {
	// A mapping is aligned, as direct I/O requires.
	memory, err := unix.Mmap(-1, 0, 2*largeBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, err
	}
	benchutil.Fill(memory[:largeBytes], 1)
	b := &Bench{memory: memory, dirs: map[Case]string{}, stopTaps: func() {}}
	b.cluster, err = benchutil.Launch(ctx, cluster.Spec{
		Dir: filepath.Join(dir, "cluster"), Binary: program, TLS: true, Proxies: true, DeviceSizeBytes: deviceBytes,
	})
	if err == nil {
		err = b.startTaps(ctx, dir)
	}
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return b, nil
}

// startTaps leads all new connections to the servers through taps.
func (b *Bench) startTaps(ctx context.Context, dir string) error {
	keys := newKeyring()
	for _, role := range []cfs.Role{cfs.RoleClient, cfs.RoleGateway} {
		identity := filepath.Join(dir, role.String())
		if err := b.cluster.Enrol(ctx, role, identity); err != nil {
			return err
		}
		if _, err := keys.add(identity, true); err != nil {
			return err
		}
	}
	var taps []*tap
	for id := 1; id <= b.cluster.Nodes(); id++ {
		cert, err := keys.add(filepath.Join(b.cluster.DataDir(id), "identity"), false)
		if err != nil {
			return err
		}
		taps = append(taps, &tap{cert: cert, keys: keys, meter: &b.meter})
	}
	// The taps outlive ctx, so that an interrupted benchmark can still unmount.
	ctx, b.stopTaps = context.WithCancel(context.WithoutCancel(ctx))
	for i, t := range taps {
		var err error
		if t.listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return err
		}
		t.target = b.cluster.Proxy(i + 1).Redirect(t.listener.Addr().String())
		b.taps.Go(func() { t.run(ctx) })
	}
	return nil
}

// Close stops all processes and removes the cluster. After an error, something may still be
// mounted in the directory.
func (b *Bench) Close() (err error) {
	if b.cluster != nil {
		err = benchutil.Teardown(b.cluster)
	}
	b.stopTaps()
	b.taps.Wait()
	return errors.Join(err, unix.Munmap(b.memory))
}

// Round measures each of the valid cases once. The front ends are new, so their caches start cold.
func (b *Bench) Round(ctx context.Context, cases []Case, progress func(Case)) (map[Case]Cost, error) {
	defer unix.Umask(unix.Umask(0)) // The worker changes the owner's files.
	fresh := slices.DeleteFunc(slices.Clone(cases), func(c Case) bool { return b.dirs[c] != "" })
	if err := b.makeDirs(ctx, fresh); err != nil {
		return nil, cfs.E("create the directories", cfs.KindOf(err), err)
	}
	costs := map[Case]Cost{}
	for _, f := range fronts {
		// Each front end writes its own files, because S3 gives them extended attributes.
		unwritten := func(c Case) bool { return c.Front == f.name && !workOf(c.Work).creates }
		err := b.run(ctx, f, ownerUID, fresh, unwritten, func(ctx context.Context, _ Case, _ int, t *trial) error { return t.populate(ctx) })
		if err != nil {
			return nil, cfs.E("write the files", cfs.KindOf(err), err)
		}
		// The two settings get a front end each, so that both have the same history.
		for _, acl := range []bool{false, true} {
			selected := func(c Case) bool { return c.Front == f.name && c.ACL == acl }
			err := b.run(ctx, f, workerUID, cases, selected, func(ctx context.Context, c Case, pid int, t *trial) (err error) {
				progress(c)
				costs[c], err = b.measure(ctx, c, pid, t)
				return err
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return costs, nil
}

func (b *Bench) newName(prefix string) string {
	b.created++
	return prefix + "-" + strconv.Itoa(b.created)
}

// makeDirs creates an empty directory for each case.
func (b *Bench) makeDirs(ctx context.Context, cases []Case) (err error) {
	m, err := b.cluster.Mount(ctx, "setup")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Unmount(context.WithoutCancel(ctx))) }()
	// The worker's access comes from its own entry, so a front end that ignores the ACL fails.
	const owner, user, group, mask, other = 1, 2, 4, 16, 32
	acl := posixcheck.ACLBytes([][3]uint32{{owner, 7}, {user, 7, workerUID}, {group, 5}, {mask, 7}, {other, 0}}...)
	for _, c := range cases {
		b.dirs[c] = b.newName(c.String())
		path := filepath.Join(m.Point, topDir, b.dirs[c])
		err := errors.Join(os.MkdirAll(path, dirMode), os.Chown(path, ownerUID, ownerUID))
		if c.ACL {
			err = errors.Join(err, unix.Setxattr(path, cfs.XattrACLDefault, acl, 0), unix.Setxattr(path, cfs.XattrACLAccess, acl, 0))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// run starts a front end, and calls do for each selected case.
func (b *Bench) run(ctx context.Context, f front, uid int, cases []Case, selected func(Case) bool,
	do func(ctx context.Context, c Case, pid int, t *trial) error) (err error) {
	if !slices.ContainsFunc(cases, selected) {
		return nil
	}
	in, err := f.start(ctx, b.cluster, b.newName(f.name), uid)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.stop()) }()
	one := func(c Case) error {
		ctx, cancel := context.WithTimeout(ctx, caseTimeout)
		defer cancel()
		d, leave, err := in.enter(ctx, b.dirs[c])
		if err != nil {
			return err
		}
		defer leave()
		w := workOf(c.Work)
		return do(ctx, c, in.pid, &trial{driver: d, names: fileNames(w.files), data: b.memory[:w.bytes], buf: b.memory[largeBytes:][:w.bytes]})
	}
	for _, c := range cases {
		if !selected(c) {
			continue
		}
		if err := one(c); err != nil {
			return fmt.Errorf("%s: %w", c, err)
		}
	}
	return nil
}

func (b *Bench) measure(ctx context.Context, c Case, pid int, t *trial) (Cost, error) {
	w := workOf(c.Work)
	if w.changes {
		delete(b.dirs, c)
	}
	if w.again {
		if err := w.run(t, ctx); err != nil {
			return Cost{}, err
		}
	}
	// This process counts too, because it runs the client and the taps.
	waiting := func() (bool, error) { return idle(pid, os.Getpid()) }
	return b.meter.measure(ctx, waiting, func() error { return w.run(t, ctx) })
}
