package fsx

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxFileBytes is more than one stripe, so that every kind of extent occurs.
	maxFileBytes = 5 << 20
	maxOpBytes   = 300 << 10
	// maxLogged is how many operations a Failure lists.
	maxLogged = 120
	// maxOpsPerMount is how many operations run before a mount is chosen again.
	maxOpsPerMount = 12
	// progressOps is the number of operations between calls of Config.Progress.
	progressOps = 10_000
)

// Config describes a run.
type Config struct {
	// Paths names the same file on each mount. The file must be empty or not exist.
	Paths []string
	Seed  uint64
	// Ops is the mix of operations. One that is listed twice runs twice as often.
	Ops []Op
	// The run ends when it has done Count operations and has lasted for Duration.
	Count    int
	Duration time.Duration
	// Progress, if set, is called regularly with the number of operations so far.
	Progress func(ops int)
}

// Failure describes an operation that failed or returned wrong data.
type Failure struct {
	Op   int // counted from 1
	Err  error
	Last []string // the operations up to and including it
}

// Error implements error.
func (f *Failure) Error() string { return fmt.Sprintf("operation %d: %v", f.Op, f.Err) }

// Unwrap returns the cause.
func (f *Failure) Unwrap() error { return f.Err }

type exerciser struct {
	rng   *rand.Rand
	ops   []Op
	paths []string
	at    int // the index of the path in use
	left  int // operations until the next reopen
	file  *os.File
	raw   *os.File // the same file, with O_DIRECT
	want  []byte   // the model
	n     int      // the number of the current operation
	log   []string
}

// Run exercises the file, and then reads all of it through each mount. It returns the number of
// operations, and the first failure or nil.
func Run(ctx context.Context, cfg Config) (int, *Failure) {
	x := &exerciser{rng: rand.New(rand.NewPCG(cfg.Seed, 7)), ops: cfg.Ops, paths: cfg.Paths}
	defer x.close()
	if err := x.run(ctx, cfg); err != nil {
		return x.n, &Failure{Op: x.n, Err: err, Last: x.log}
	}
	return x.n, nil
}

func (x *exerciser) run(ctx context.Context, cfg Config) error {
	for start := time.Now(); x.n < cfg.Count || time.Since(start) < cfg.Duration; {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := x.step(); err != nil {
			return err
		}
		if x.n%progressOps == 0 && cfg.Progress != nil {
			cfg.Progress(x.n)
		}
	}
	if err := x.close(); err != nil {
		return err
	}
	for _, path := range x.paths {
		got, err := os.ReadFile(path)
		if err == nil {
			err = x.compare(0, got, x.want)
		}
		if err != nil {
			return fmt.Errorf("%s at the end: %w", path, err)
		}
	}
	return nil
}

// step runs one operation and checks the size afterwards.
func (x *exerciser) step() (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("fault in a mapping: %v", p)
		}
	}()
	x.n++
	x.left--
	if x.file == nil || len(x.paths) > 1 && x.left <= 0 {
		err = x.reopen()
	} else {
		err = x.ops[x.rng.IntN(len(x.ops))].run(x)
	}
	if err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(x.file.Fd()), &st); err != nil {
		return err
	}
	if st.Size != int64(len(x.want)) {
		return fmt.Errorf("the size is %d, want %d", st.Size, len(x.want))
	}
	return nil
}

// note logs an operation before it runs.
func (x *exerciser) note(format string, args ...any) {
	line := fmt.Sprintf("%6d mount %d %s", x.n, x.at, fmt.Sprintf(format, args...))
	if x.log = append(x.log, line); len(x.log) > maxLogged {
		x.log = x.log[1:]
	}
}
