package rawdisk

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os/exec"
	"strings"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Job is one job of fio.
type Job struct {
	Path        string
	RW          string // read, write, randread or randwrite
	OffsetBytes int64  // where the range begins
	SizeBytes   int64  // of the range
	BlockBytes  int
	Depth       int
	Runtime     time.Duration // 0: the range once; otherwise the range again and again
	Sync        bool          // each write is durable before it is answered (O_DSYNC)
	EndSync     bool          // what was written is durable when the job ends, and its time counts until then
	Buffered    bool          // through the page cache
	Seed        uint64        // of the random offsets; 0 for fio's own
}

// Result is what fio measured.
type Result struct {
	Version        string
	Ops            int64
	OpsPerSecond   float64
	BytesPerSecond float64
	CPU            time.Duration // user and system time of the job
	// Percentiles of the latency, from submission to completion.
	P50, P99, P999 time.Duration
}

// FindFio looks for fio on the PATH. Unsupported says where to get it.
func FindFio() (string, error) {
	path, err := exec.LookPath("fio")
	if err != nil {
		return "", cfs.Errorf("find fio", cfs.Unsupported, "not installed: run apt-get install fio")
	}
	return path, nil
}

// Args is fio's command line, without the program.
func (j *Job) Args() []string {
	args := []string{
		"--name=" + j.RW, "--filename=" + strings.ReplaceAll(j.Path, ":", `\:`), "--rw=" + j.RW,
		fmt.Sprintf("--offset=%d", j.OffsetBytes), fmt.Sprintf("--size=%d", j.SizeBytes),
		fmt.Sprintf("--bs=%d", j.BlockBytes), fmt.Sprintf("--iodepth=%d", j.Depth),
		"--ioengine=io_uring", "--fixedbufs=1", "--registerfiles=1",
		// Offsets are drawn without a map of those that were drawn before, as our engines do.
		"--norandommap=1", "--fallocate=none", "--overwrite=1",
		"--lat_percentiles=1", "--clat_percentiles=0", "--percentile_list=50:99:99.9", "--output-format=json",
	}
	if !j.Buffered {
		args = append(args, "--direct=1")
	}
	if j.Sync {
		args = append(args, "--sync=dsync")
	}
	if j.EndSync {
		args = append(args, "--end_fsync=1")
	}
	if j.Seed != 0 {
		args = append(args, fmt.Sprintf("--randseed=%d", j.Seed))
	}
	if j.Runtime > 0 {
		args = append(args, "--time_based", fmt.Sprintf("--runtime=%dms", j.Runtime.Milliseconds()))
	}
	return args
}

// RunFio runs one job with the program at fio. IO when fio fails, with what it
// said; Corrupt when its report makes no sense.
func RunFio(ctx context.Context, fio string, j Job) (Result, error) {
	op := fmt.Sprintf("fio %s on %s", j.RW, j.Path)
	out, said, err := execute(ctx, fio, j.Args())
	if err != nil {
		return Result{}, cfs.E(op, cfs.KindOf(err), err)
	}
	res, err := Parse(out, j.RW)
	if err != nil {
		return Result{}, cfs.E(op, cfs.KindOf(err), withWords(err, said))
	}
	return res, nil
}

// execute runs fio and returns its report, and what it said besides. Canceled, or IO with
// what it said.
func execute(ctx context.Context, fio string, args []string) (report, said []byte, err error) {
	var out, errOut bytes.Buffer
	cmd := Command(ctx, fio, args...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err = cmd.Run()
	if ctx.Err() != nil {
		return nil, nil, cfs.E("", cfs.Canceled, context.Cause(ctx))
	}
	said = bytes.TrimSpace(errOut.Bytes())
	if err != nil {
		if len(said) == 0 { // then it is in front of the report
			text, _, _ := bytes.Cut(out.Bytes(), []byte("{"))
			said = bytes.TrimSpace(text)
		}
		return nil, nil, cfs.Errorf("", cfs.IO, "%w: %s", err, said)
	}
	return out.Bytes(), said, nil
}

// withWords adds to an error what fio said.
func withWords(err error, said []byte) error {
	if len(said) == 0 {
		return err
	}
	return fmt.Errorf("%w (fio output: %s)", err, said)
}

// report is the part of fio's document that is read.
type report struct {
	Version string      `json:"fio version"`
	Jobs    []jobReport `json:"jobs"`
}

type jobReport struct {
	Name      string  `json:"jobname"`
	Error     int     `json:"error"`
	UserCPU   float64 `json:"usr_cpu"`     // percent of the run time
	SystemCPU float64 `json:"sys_cpu"`     // percent of the run time
	RuntimeMS float64 `json:"job_runtime"` // milliseconds
	Read      side    `json:"read"`
	Write     side    `json:"write"`
}

type side struct {
	Ops            int64     `json:"total_ios"`
	OpsPerSecond   float64   `json:"iops"`
	BytesPerSecond float64   `json:"bw_bytes"`
	Latency        latencies `json:"lat_ns"`  // from submission
	Completion     latencies `json:"clat_ns"` // from the kernel's taking it
}

type latencies struct {
	Percentile map[string]float64 `json:"percentile"`
}

// decode reads fio's document.
func decode(out []byte) (report, error) {
	// Notes come before the document.
	at := bytes.IndexByte(out, '{')
	var r report
	if err := json.Unmarshal(out[max(0, at):], &r); err != nil {
		return r, cfs.Errorf("read fio's report", cfs.Corrupt, "%w", err)
	}
	return r, nil
}

// Parse reads fio's JSON report of a single job that read or wrote as rw says.
// Corrupt when it is no such report.
func Parse(out []byte, rw string) (Result, error) {
	r, err := decode(out)
	if err != nil {
		return Result{}, err
	}
	if len(r.Jobs) != 1 {
		return Result{}, cfs.Errorf("read fio's report", cfs.Corrupt, "got %d jobs, want 1", len(r.Jobs))
	}
	job := &r.Jobs[0]
	s := &job.Read
	if strings.HasSuffix(rw, "write") {
		s = &job.Write
	}
	return job.result(r.Version, s)
}

// result is what a job did in one direction. IO when the job failed, Corrupt when it
// makes no sense.
func (j *jobReport) result(version string, s *side) (Result, error) {
	if j.Error != 0 {
		return Result{}, cfs.Errorf("read fio's report", cfs.IO, "the job failed with errno %d", j.Error)
	}
	res := Result{Version: version, Ops: s.Ops, OpsPerSecond: s.OpsPerSecond, BytesPerSecond: s.BytesPerSecond}
	latency := s.Latency.Percentile
	if latency == nil {
		latency = s.Completion.Percentile
	}
	cpuNS := (j.UserCPU + j.SystemCPU) / 100 * j.RuntimeMS * 1e6
	for _, v := range []struct {
		name string
		ns   float64
		into *time.Duration
	}{
		{"usr_cpu, sys_cpu, job_runtime", cpuNS, &res.CPU},
		{"lat_ns 50", latency["50.000000"], &res.P50},
		{"lat_ns 99", latency["99.000000"], &res.P99},
		{"lat_ns 99.9", latency["99.900000"], &res.P999},
	} {
		if !(v.ns >= 0 && v.ns < math.MaxInt64/2) {
			return Result{}, cfs.Errorf("read fio's report", cfs.Corrupt, "invalid %s: %g ns", v.name, v.ns)
		}
		*v.into = time.Duration(v.ns)
	}
	if res.Ops <= 0 || !(res.BytesPerSecond > 0) || !(res.OpsPerSecond > 0) {
		return Result{}, cfs.Errorf("read fio's report", cfs.Corrupt, "no throughput is reported")
	}
	return res, nil
}
