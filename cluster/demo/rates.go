package demo

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/rawdisk"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// rounds is how often each rate is measured; the median counts. The cluster and the local disk
	// alternate, so that a change in the disk's speed affects both.
	rounds = 3
	// localDirName holds the files of the local disk's workloads, in the demo's directory.
	localDirName = "local"
)

// seqWrite writes n bytes to a new file and fsyncs it, and returns the bytes per second. It then
// evicts the file from the page cache.
func seqWrite(ctx context.Context, fsys fileSystem, path string, n int64) (rate float64, err error) {
	chunk := make([]byte, ioBytes)
	newPattern(1).Read(chunk)
	begun := time.Now()
	f, err := fsys.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		return 0, err
	}
	for left := n; left > 0 && err == nil; left -= ioBytes {
		_, err = f.Write(chunk[:min(left, ioBytes)])
		err = cmp.Or(err, ctx.Err())
	}
	err = cmp.Or(err, f.Sync())
	rate = perSecond(n, time.Since(begun))
	dropFromPageCache(f, 0, 0)
	return rate, cmp.Or(err, f.Close())
}

// readAndRemove reads a file and then removes it. It returns the bytes read per second.
func readAndRemove(fsys fileSystem, path string) (float64, error) {
	begun := time.Now()
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return 0, err
	}
	n, err := io.CopyBuffer(onlyWriter{io.Discard}, onlyReader{f}, make([]byte, ioBytes))
	rate := perSecond(n, time.Since(begun))
	return rate, cmp.Or(err, f.Close(), fsys.Remove(path))
}

// creates makes and closes n empty files, one after the other: files per second.
func creates(ctx context.Context, fsys fileSystem, dir string, n int) (float64, error) {
	if err := fsys.Mkdir(dir, 0o755); err != nil {
		return 0, cfs.E("create "+dir, cfs.KindOf(err), err)
	}
	begun := time.Now()
	for i := range n {
		path := filepath.Join(dir, createName(i))
		f, err := fsys.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
		if err == nil {
			err = f.Close()
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return 0, cfs.E("create "+path, cfs.KindOf(err), err)
		}
	}
	return perSecond(int64(n), time.Since(begun)), nil
}

func createName(i int) string { return fmt.Sprintf("file-%05d", i) }

// fioRates prints the rates of the disk under direct I/O on a prewritten file.
func (d *demo) fioRates(ctx context.Context) error {
	if d.tools.fio == "" {
		d.out.result("fio is not installed")
		return nil
	}
	job := rawdisk.Job{Path: filepath.Join(d.dir, localDirName, "fio"), SizeBytes: d.sizes.rateBytes, BlockBytes: ioBytes, Depth: 8}
	defer os.Remove(job.Path)
	if err := rawdisk.Prewrite(ctx, job.Path, job.SizeBytes); err != nil {
		return err
	}
	for _, job.RW = range []string{"write", "read"} {
		var results []float64
		for range rounds {
			res, err := rawdisk.RunFio(ctx, d.tools.fio, job)
			if err != nil {
				d.out.result("fio cannot run here: %v", err)
				return ctx.Err()
			}
			results = append(results, res.BytesPerSecond)
		}
		d.out.result("%s %s", job.RW, megabytes(median(results)))
	}
	return nil
}

// median is the middle value; 0 for none.
func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	v = slices.Sorted(slices.Values(v))
	return v[len(v)/2]
}

// sequentialRates runs the same sequential workloads on the cluster and on the local disk.
func (d *demo) sequentialRates(ctx context.Context) (err error) {
	path, local := filepath.Join(d.point, "rate"), filepath.Join(d.dir, localDirName, "rate")
	var write, read, localWrite, localRead [rounds]float64
	for i := range rounds {
		d.out.progress("round %d of %d", i+1, rounds)
		if localWrite[i], err = seqWrite(ctx, osFS{}, local, d.sizes.rateBytes); err != nil {
			return err
		}
		if write[i], err = seqWrite(ctx, d.files, path, d.sizes.rateBytes); err != nil {
			return err
		}
		if localRead[i], err = readAndRemove(osFS{}, local); err != nil {
			return err
		}
		if err := d.remount(ctx); err != nil {
			return err
		}
		if read[i], err = readAndRemove(d.files, path); err != nil {
			return err
		}
	}
	r := &d.rates
	r.cluster.write, r.cluster.read = median(write[:]), median(read[:])
	r.local.write, r.local.read = median(localWrite[:]), median(localRead[:])
	d.out.result("write %s, cold read %s (medians of %d rounds of %s)",
		megabytes(r.cluster.write), megabytes(r.cluster.read), rounds, units.Format(d.sizes.rateBytes))
	return nil
}

// createRate creates empty files on the cluster and on the local disk.
func (d *demo) createRate(ctx context.Context) error {
	var cluster, local [rounds]float64
	mask := umask()
	for i := range rounds {
		rel := fmt.Sprintf("created-%d", i)
		var err error
		if local[i], err = creates(ctx, osFS{}, filepath.Join(d.dir, localDirName, rel), d.sizes.creates); err != nil {
			return err
		}
		if cluster[i], err = creates(ctx, d.files, filepath.Join(d.point, rel), d.sizes.creates); err != nil {
			return err
		}
		d.want.add(entry{rel: rel, mode: os.ModeDir | 0o755&^mask})
		for n := range d.sizes.creates {
			d.want.add(entry{rel: filepath.Join(rel, createName(n)), mode: 0o644 &^ mask, source: os.DevNull})
		}
	}
	d.rates.cluster.creates, d.rates.local.creates = median(cluster[:]), median(local[:])
	d.out.result("%s a second (median of %d rounds of %s files)", count(int(d.rates.cluster.creates)), rounds, count(d.sizes.creates))
	return nil
}

// dropFromPageCache evicts a range of a file from the kernel's cache, which the SDK does not use.
func dropFromPageCache(f file, off, n int64) {
	if f, ok := f.(*os.File); ok {
		unix.Fadvise(int(f.Fd()), off, n, unix.FADV_DONTNEED) // If this fails, the next read is warm.
	}
}
