package volumes

import (
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxReportedSchedules bounds the failing schedules that a status describes.
const maxReportedSchedules = 8

// scheduleFailure is a schedule that does not work as intended. The reason carries its remedy.
type scheduleFailure struct {
	schedule cfs.Schedule
	reason   error
}

// String returns the failure for the log.
func (f scheduleFailure) String() string {
	return fmt.Sprintf("schedule %q of %q: %v", f.schedule.Name, f.schedule.Path, f.reason)
}

// AddStatus reports the failing schedules in a status.
func (s *Service) AddStatus(r *wirepb.StatusReply) {
	last := s.failures.Load()
	if last == nil {
		return
	}
	r.FailingSchedules = uint32(len(*last))
	for _, f := range (*last)[:min(len(*last), maxReportedSchedules)] {
		r.ScheduleFailures = append(r.ScheduleFailures, &wirepb.ScheduleFailure{
			Path: []byte(f.schedule.Path), Name: []byte(f.schedule.Name), Reason: []byte(f.reason.Error()),
		})
	}
}
