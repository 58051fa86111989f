package jobs

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/perf/internal/benchutil"
)

const (
	mib      = 1 << 20
	minRanks = 4
	loaders  = 8 // goroutines that write or read a data set
)

// Job is a workload.
type Job struct {
	Name        string
	Ops         int  // operations per step at full size
	RecordBytes int  // payload of one operation
	Bandwidth   bool // the usual unit is bytes, not operations, per second
	Steps       []Step
}

// Access says what a step does with the files of its job.
type Access int

// The kinds of access.
const (
	Writes        Access = iota // creates, changes or removes files
	ReadsOnSecond               // reads on the second mount only; any mount but the first can be that
	ReadsOnAll                  // reads each file on another mount than the one that wrote it
)

// Step is a part of a job that is measured separately. It depends on the first step of its job.
type Step struct {
	Name   string
	Access Access
	// Settle is the time that live mounts need to publish the writes of the previous step.
	Settle time.Duration
	// NonOwner marks a step that runs as another user. It needs root and allow_other.
	NonOwner bool
	Run      func(context.Context, Trial) error
	// Check, if set, verifies the result of Run. It is not measured.
	Check func(context.Context, Trial) error
}

// Trial is one run of a job.
type Trial struct {
	Dirs []string // one directory, initially empty, seen through two or more mounts
	Ops  int
	// Lockstep makes the ranks in a shared directory wait for each other after every file. In a
	// short trial, one mount could otherwise finish before the other contends with it.
	Lockstep bool
}

// All returns the jobs.
func All() []Job {
	return []Job{
		dataset("images", 4000, 110_000), dataset("samples", 6000, 4000), checkpoint(),
		sharedFile("ior-easy", 1024, mib), sharedFile("ior-hard", 8000, 47_008), sharedDir(),
		logFile("log", false), logFile("log-watched", true),
	}
}

// path returns the path of entry i of the directory on one of the mounts.
func (t Trial) path(mount, i int) string { return filepath.Join(t.Dirs[mount], strconv.Itoa(i)) }

// sharingRanks returns the number of ranks that share a file or a directory. All mounts have
// equally many, and rank r runs on mount r%len(t.Dirs).
func (t Trial) sharingRanks() int { return (minRanks + len(t.Dirs) - 1) / len(t.Dirs) * len(t.Dirs) }

// each calls do for every operation i, on goroutine i%workers, until a call fails.
func (t Trial) each(ctx context.Context, workers int, do func(i int) error) error {
	return benchutil.Parallel(workers, func(w int, stop *atomic.Bool) (err error) {
		for i := w; i < t.Ops && err == nil && !stop.Load(); i += workers {
			if err = ctx.Err(); err == nil {
				err = do(i)
			}
		}
		return err
	})
}

var noise = sync.OnceValue(func() []byte {
	p := make([]byte, 2*mib)
	benchutil.Fill(p, 1)
	return p
})

// record returns the payload of operation i. The caller must not modify it.
func record(i, size int) []byte { return noise()[i*61%mib:][:size] }

// verify returns cfs.Corrupt unless got is the payload of operation i.
func verify(path string, got []byte, i, size int) error {
	if !bytes.Equal(got, record(i, size)) {
		return cfs.Errorf("verify "+path, cfs.Corrupt, "record %d differs from the data written", i)
	}
	return nil
}

// readRecord fills buf from f and verifies that it is the payload of operation i.
func readRecord(f *os.File, buf []byte, i int) error {
	if _, err := io.ReadFull(f, buf); err != nil {
		return fmt.Errorf("read record %d of %s: %w", i, f.Name(), err)
	}
	return verify(f.Name(), buf, i, len(buf))
}
