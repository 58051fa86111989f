package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/claudefs/claudefs/admin/internal/conn"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/placement"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// Job describes the rebuild, drain or rebalance of a device. A device has at most one job.
type Job struct {
	Device     string `json:"device"`
	Kind       string `json:"kind"`       // the name of a cfs.JobKind
	State      string `json:"state"`      // the name of a cfs.JobState
	RateLimit  uint64 `json:"rate_bytes"` // per second and server; 0 if unlimited
	Done       uint64 `json:"done_bytes"`
	Total      uint64 `json:"total_bytes"`
	StartedNS  int64  `json:"started_ns"`
	ChangedNS  int64  `json:"changed_ns"`
	PerSecond  uint64 `json:"bytes_per_second"` // 0 if unknown
	ETASeconds *int64 `json:"eta_seconds"`      // nil if unknown
	// Waiting is set if a running rebuild moves nothing, to leave space free while its failure
	// domain is down.
	Waiting bool `json:"waiting,omitempty"`
}

// Jobs returns the most recent job of each device that has had one.
func (c *Client) Jobs(ctx context.Context) ([]Job, error) {
	s, err := c.conn().State(ctx)
	if err != nil {
		return nil, err
	}
	return newJobs(s, time.Now()), nil
}

func newJobs(s *conn.State, now time.Time) []Job {
	jobs, waiting := []Job{}, placement.FindDeferral(s.Map, groupUsage(s)).Stalled
	for _, j := range sortedBy(s.Map.Jobs, func(j cfs.Job) cfs.DeviceID { return j.Device }) {
		job := newJob(&j, now, 0)
		if j.State == cfs.JobRunning && slices.Contains(waiting, j.Device) {
			job.Waiting, job.PerSecond, job.ETASeconds = true, 0, nil
		}
		jobs = append(jobs, job)
	}
	return jobs
}

// newJob computes a job's rate and remaining time. If the observed rate perSecond is zero, it uses
// the mean since the start.
func newJob(j *cfs.Job, now time.Time, perSecond uint64) Job {
	job := Job{
		Device: j.Device.String(), Kind: j.Kind.String(), State: j.State.String(), RateLimit: j.RateBytes,
		Done: j.DoneBytes, Total: j.TotalBytes, StartedNS: j.StartedNS, ChangedNS: j.ChangedNS,
	}
	if j.State != cfs.JobRunning {
		return job
	}
	elapsed := now.Sub(time.Unix(0, j.StartedNS)).Seconds()
	if job.PerSecond = perSecond; perSecond == 0 && elapsed > 0 {
		job.PerSecond = uint64(float64(j.DoneBytes) / elapsed)
	}
	if job.PerSecond > 0 && j.TotalBytes >= j.DoneBytes {
		job.ETASeconds = new(int64((j.TotalBytes - j.DoneBytes) / job.PerSecond))
	}
	return job
}

func jobEnded(j *cfs.Job) bool { return j.State == cfs.JobDone || j.State == cfs.JobCancelled }

// PauseJob pauses a device's running job.
func (c *Client) PauseJob(ctx context.Context, id cfs.DeviceID) (*DeviceChange, error) {
	return c.changeJob(ctx, id, wire.VerbJobPause, 0, "is paused")
}

// ResumeJob resumes a device's paused job.
func (c *Client) ResumeJob(ctx context.Context, id cfs.DeviceID) (*DeviceChange, error) {
	return c.changeJob(ctx, id, wire.VerbJobResume, 0, "has resumed")
}

// CancelJob cancels a device's job. A device that was draining accepts writes again.
func (c *Client) CancelJob(ctx context.Context, id cfs.DeviceID) (*DeviceChange, error) {
	return c.changeJob(ctx, id, wire.VerbJobCancel, 0, "is cancelled")
}

// Rebalance starts a job that moves data from fuller devices to a device. Once it has ended, the
// device takes part in automatic rebalancing, even if its previous job was cancelled.
func (c *Client) Rebalance(ctx context.Context, id cfs.DeviceID) (*DeviceChange, error) {
	if _, _, err := c.locateDevice(ctx, id); err != nil {
		return nil, err
	}
	if _, err := c.execute(ctx, wire.VerbJobRebalance, &wirepb.Admin{Device: uint32(id)}); err != nil {
		return nil, err
	}
	return &DeviceChange{Device: id.String(), Text: fmt.Sprintf("The rebalance of %v has started.", id)}, nil
}

// SetJobRate limits what each server moves for a device's job. Zero removes the limit.
func (c *Client) SetJobRate(ctx context.Context, id cfs.DeviceID, bytesPerSecond uint64) (*DeviceChange, error) {
	result := "has no rate limit"
	if bytesPerSecond > 0 {
		result = fmt.Sprintf("is limited to %s/s per server", units.Format(bytesPerSecond))
	}
	return c.changeJob(ctx, id, wire.VerbJobRate, bytesPerSecond, result)
}

// changeJob applies a verb to a device's job. The result completes the sentence "The job ...".
func (c *Client) changeJob(ctx context.Context, id cfs.DeviceID, verb wire.Verb, rate uint64, result string) (*DeviceChange, error) {
	s, _, err := c.locateDevice(ctx, id)
	if err != nil {
		return nil, err
	}
	j := s.Job(id)
	if j == nil {
		return nil, cfs.Errorf("", cfs.NotFound, "device %v has no job", id)
	}
	if _, err := c.execute(ctx, verb, &wirepb.Admin{Device: uint32(id), RateBytes: rate}); err != nil {
		return nil, err
	}
	return &DeviceChange{Device: id.String(), Text: fmt.Sprintf("The %v of %v %s.", j.Kind, id, result)}, nil
}

// waitJob polls until the awaited job of a device has ended. The function awaited returns that job
// if it exists, and otherwise whether the work is complete without one.
func (c *Client) waitJob(ctx context.Context, id cfs.DeviceID, opt Options, awaited func(*conn.State) (*cfs.Job, bool)) error {
	var meter rateMeter
	stall := stallWatch{conn: c.conn()}
	return c.conn().Watch(ctx, func(s *conn.State) (bool, error) {
		switch j, complete := awaited(s); {
		case j == nil && complete, j != nil && j.State == cfs.JobDone:
			return true, nil
		case j == nil:
			opt.report(Progress{Text: fmt.Sprintf("waiting for the job of device %v to start", id)})
		case j.State == cfs.JobCancelled:
			return false, cfs.Errorf("", cfs.Canceled, "the %v of device %v was cancelled", j.Kind, id)
		default:
			now := time.Now()
			job := newJob(j, now, meter.observe(j.DoneBytes, now))
			opt.report(Progress{Text: fmt.Sprintf("%v of %v", j.Kind, id), Done: j.DoneBytes, Total: j.TotalBytes, Job: &job})
			return false, stall.check(ctx, s, *j)
		}
		return false, nil
	})
}

// rateMeter computes the rate of a counter over the last interval in which it changed.
type rateMeter struct {
	at    time.Time
	bytes uint64
	rate  uint64 // per second; 0 if unknown
}

// observe records a sample and returns the rate.
func (m *rateMeter) observe(bytes uint64, now time.Time) uint64 {
	switch {
	case m.at.IsZero():
		m.at, m.bytes = now, bytes
	case bytes != m.bytes && now.After(m.at):
		if m.rate = 0; bytes > m.bytes {
			m.rate = uint64(float64(bytes-m.bytes) / now.Sub(m.at).Seconds())
		}
		m.at, m.bytes = now, bytes
	}
	return m.rate
}
