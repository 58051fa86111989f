package demo

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
)

// What the demo writes, in bytes. The devices' prewritten part holds all that is
// written until the rates have been taken, parity included.
const (
	fullPrewriteBytes  = 1 << 30 // of each device
	shortPrewriteBytes = 512 << 20
	fullBigBytes       = 1 << 30 // the one big file
	shortBigBytes      = 256 << 20
	fullRateBytes      = 512 << 20 // each file that a rate is taken from
	shortRateBytes     = 256 << 20
	fullCreates        = 1000
	shortCreates       = 400
	quickPrewriteBytes = 192 << 20
	quickFileBytes     = 128 << 20 // the big file, and those for rates
	// otherBytes bound the trees, and what is written while a node is dead.
	otherBytes = 512 << 20
	// rawFactor is the room on devices for a byte of a file: parity, and what is removed but not yet free.
	rawFactor = 3
	// spareBytes stay free on the disk beside what is prewritten.
	spareBytes = 4 << 30
)

// sizes are the amounts that one demo works with.
type sizes struct {
	prewriteBytes int64
	bigBytes      int64
	rateBytes     int64
	creates       int
}

// tools are the programs that the demo runs.
type tools struct {
	goCommand string // empty without Go
	goSource  string // Go's own src
	fio       string // empty where there is none
}

// findTools looks for the programs that the demo can use. It needs none of them.
func findTools(ctx context.Context) tools {
	var t tools
	t.fio, _ = exec.LookPath("fio")
	goCommand, err := exec.LookPath("go")
	if err != nil {
		goCommand = "/usr/local/go/bin/go" // where the tarball of go.dev goes
	}
	cmd := exec.CommandContext(ctx, goCommand, "env", "GOROOT")
	cmd.Env = append(os.Environ(), "GOTOOLCHAIN=local")
	root, err := cmd.Output()
	if err != nil {
		return t
	}
	if source, err := filepath.EvalSymlinks(filepath.Join(strings.TrimSpace(string(root)), "src")); err == nil {
		t.goCommand, t.goSource = goCommand, source
	}
	return t
}

// planSizes fits the demo to the disk: it prewrites less where there is little room.
func planSizes(dir string, opt *Options) (sizes, error) {
	devices, deviceBytes := opt.Nodes*opt.Devices, opt.DeviceSizeBytes
	s := sizes{fullPrewriteBytes, fullBigBytes, fullRateBytes, fullCreates}
	if opt.Quick {
		s = sizes{quickPrewriteBytes, quickFileBytes, quickFileBytes, fullCreates}
	} else if opt.Short {
		s = sizes{shortPrewriteBytes, shortBigBytes, shortRateBytes, shortCreates}
	}
	if need := rawFactor * (rounds*s.rateBytes + s.bigBytes + otherBytes) / int64(devices); deviceBytes < need {
		return s, cfs.Errorf("--device-size", cfs.Usage, "%s is too small for the demo: %d devices need %s each", units.Format(deviceBytes), devices, units.Format(need))
	}
	s.prewriteBytes = min(s.prewriteBytes, deviceBytes)
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return s, cfs.E("check the disk of "+dir, cfs.KindOf(err), err)
	}
	free := int64(st.Bavail) * st.Bsize
	for s.prewriteBytes > 0 && s.prewriteBytes*int64(devices)+spareBytes > free {
		s.prewriteBytes = s.prewriteBytes / 2 >> 20 << 20
	}
	if free < spareBytes {
		return s, cfs.Errorf("check the disk of "+dir, cfs.NoSpace, "%s is free, the demo needs %s", units.Format(free), units.Format(spareBytes))
	}
	return s, nil
}

// makeDir makes the demo's directory.
func makeDir(dir string) (string, error) {
	if dir == "" {
		dir, err := os.MkdirTemp(DefaultParent(), "claudefs-demo-")
		if err != nil {
			return "", cfs.E("create the demo's directory", cfs.KindOf(err), err)
		}
		return dir, nil
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", cfs.E("find "+dir, cfs.KindOf(err), err)
	}
	names, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil {
		return "", cfs.E("create the demo's directory", cfs.KindOf(err), err)
	}
	if len(names) > 0 {
		return "", cfs.Errorf("use "+dir, cfs.NotEmpty, "the directory is not empty; \"cfs demo down --dir %s\" removes an earlier cluster", dir)
	}
	return dir, nil
}
