package suite

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/deploy/internal/report"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// fioStreams is the number of files that the throughput test writes and reads in parallel.
const fioStreams = 4

func checkFio(ctx context.Context, w *worker, a, b string) error {
	if err := requireTool("fio", "fio"); err != nil {
		return err
	}
	// Throughput comes first, while the servers have no garbage to collect.
	if err := measureThroughput(ctx, w, a, b); err != nil {
		return err
	}
	for _, name := range pick(w.Options, []string{"odd blocks"}, slices.Sorted(maps.Keys(posixcheck.FioJobs))) {
		_, err := output(exec.CommandContext(ctx, "fio", posixcheck.FioArgs(a, name)...))
		w.check("verify: "+name, err)
	}
	return nil
}

// measureThroughput writes and syncs files through a. It reads them through b, whose caches are
// cold, and then reads them again to verify their checksums.
func measureThroughput(ctx context.Context, w *worker, a, b string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(a, &fs); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	// An eighth of the free space also fits into the smaller site.
	freeMiB := int64(fs.Bavail) * fs.Bsize >> 20
	fileMiB := max(min(pick[int64](w.Options, 32, 8192), freeMiB/8)/fioStreams, 1)
	fio := func(dir string, args ...string) (float64, error) {
		out, err := output(exec.CommandContext(ctx, "fio", append([]string{
			"--name=stream", "--directory=" + dir, fmt.Sprint("--numjobs=", fioStreams), fmt.Sprintf("--size=%dM", fileMiB), "--bs=1M",
			"--ioengine=psync", "--fallocate=none", "--group_reporting", "--output-format=json", "--verify_state_save=0",
		}, args...)...))
		if err != nil {
			return 0, err
		}
		return parseFio(out, fioStreams*fileMiB<<20)
	}
	write, err := fio(a, "--rw=write", "--end_fsync=1", "--verify=crc32c", "--do_verify=0")
	if !w.check("write", err) {
		return nil
	}
	read, err := fio(b, "--rw=read", "--readonly")
	if !w.check("read through another mount", err) {
		return nil
	}
	_, err = fio(b, "--rw=read", "--readonly", "--verify=crc32c", "--verify_fatal=1")
	if w.check("verify through another mount", err) {
		w.measure(report.WriteThroughput, write/1e9, "GB/s")
		w.measure(report.ReadThroughput, read/1e9, "GB/s")
		w.note("%d MiB written at %.2f GB/s and read at %.2f GB/s", fioStreams*fileMiB, write/1e9, read/1e9)
	}
	return nil
}

// parseFio returns the bytes per second of a group of jobs that only read or only wrote.
func parseFio(out []byte, wantBytes int64) (float64, error) {
	type direction struct {
		Bytes     int64 `json:"io_bytes"`
		RuntimeMS int64 `json:"runtime"`
	}
	var result struct {
		Jobs []struct{ Read, Write direction }
	}
	// Warnings can precede the JSON.
	if err := json.NewDecoder(bytes.NewReader(out[max(bytes.IndexByte(out, '{'), 0):])).Decode(&result); err != nil {
		return 0, fmt.Errorf("invalid output of fio: %w", err)
	}
	if len(result.Jobs) != 1 {
		return 0, errors.New("invalid output of fio: want one group of jobs")
	}
	d := result.Jobs[0].Read
	if d.Bytes == 0 {
		d = result.Jobs[0].Write
	}
	if d.Bytes != wantBytes {
		return 0, fmt.Errorf("fio transferred %d bytes, want %d", d.Bytes, wantBytes)
	}
	return float64(d.Bytes) / float64(max(d.RuntimeMS, 1)) * 1e3, nil
}
