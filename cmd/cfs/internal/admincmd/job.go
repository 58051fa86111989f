package admincmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/units"
)

// jobCommand returns "cfs admin job".
func (f *adminFlags) jobCommand() *cobra.Command {
	type change = *admin.DeviceChange
	cmd := &cobra.Command{Use: "job", Short: "list and control rebuild, drain and rebalance jobs"}
	cmd.AddCommand(
		f.command("list", "list each device's most recent job", 0, listJobs),
		f.deviceChange("pause DEVICE", "pause a device's job", 1,
			func(r *adminRun, id cfs.DeviceID) (change, error) { return r.PauseJob(r.ctx, id) }),
		f.deviceChange("resume DEVICE", "resume a paused job", 1,
			func(r *adminRun, id cfs.DeviceID) (change, error) { return r.ResumeJob(r.ctx, id) }),
		f.deviceChange("cancel DEVICE", "cancel a job; a draining device accepts writes again", 1,
			func(r *adminRun, id cfs.DeviceID) (change, error) { return r.CancelJob(r.ctx, id) }),
		f.deviceChange("rebalance DEVICE", "move data from fuller devices to a device, also after a cancelled job", 1,
			func(r *adminRun, id cfs.DeviceID) (change, error) { return r.Rebalance(r.ctx, id) }),
		f.deviceChange("rate DEVICE BYTES", "limit a job to BYTES per second and server, such as 64MiB; 0 removes the limit", 2,
			func(r *adminRun, id cfs.DeviceID) (change, error) {
				var rate units.Bytes
				if err := rate.Set(r.args[1]); err != nil {
					return nil, cli.Usage("", "%v", err)
				}
				return r.SetJobRate(r.ctx, id, uint64(rate))
			}),
	)
	return cmd
}

func listJobs(r *adminRun) error {
	jobs, err := r.Jobs(r.ctx)
	if err != nil {
		return err
	}
	titles := []string{"DEVICE", "JOB", "STATE", "DONE", "TOTAL", "DONE%", "RATE", "ETA", "LIMIT"}
	return cli.PrintTable(r.Output, "jobs", jobs, titles, func(j admin.Job) []any {
		return []any{
			j.Device, j.Kind, jobState(&j), units.Format(j.Done), units.Format(j.Total), units.Percent(min(j.Done, j.Total), j.Total),
			rateCell(j.PerSecond, "-"), etaCell(&j), rateCell(j.RateLimit, "none"),
		}
	})
}

func jobState(j *admin.Job) string {
	if j.Waiting {
		return "waiting"
	}
	return j.State
}

// jobLine describes a job's progress. It omits figures that are not known yet.
func jobLine(j *admin.Job) string {
	line := fmt.Sprintf("%s of %s %s", j.Kind, j.Device, jobState(j))
	if j.Total > 0 {
		line += ": " + progressBar(j.Done, j.Total)
	}
	if j.ETASeconds != nil {
		line += fmt.Sprintf(", %s, %s left", rateCell(j.PerSecond, "-"), etaCell(j))
	}
	return line
}

// rateCell formats a rate, or returns ifZero.
func rateCell(bytesPerSecond uint64, ifZero string) string {
	if bytesPerSecond == 0 {
		return ifZero
	}
	return units.Format(bytesPerSecond) + "/s"
}

func etaCell(j *admin.Job) string {
	if j.ETASeconds == nil {
		return "-"
	}
	return units.FormatDuration(time.Duration(*j.ETASeconds) * time.Second)
}
