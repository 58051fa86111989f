package volumes

import (
	"fmt"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// maxReportedSchedules bounds the schedules or snapshots of each kind that a status describes.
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

// AddStatus reports the failing and missing schedules, and the overdue snapshots.
func (s *Service) AddStatus(r *wirepb.StatusReply) {
	s.addFailures(r)
	if overdue := s.overdue.Load(); overdue != nil {
		r.OverdueSnapshotCount = uint32(len(*overdue))
		for _, o := range (*overdue)[:min(len(*overdue), maxReportedSchedules)] {
			r.OverdueSnapshots = append(r.OverdueSnapshots, &wirepb.OverdueSnapshot{
				Path: []byte(o.Path), Name: []byte(o.Name), Client: []byte(o.clients[0]), Mounts: uint32(len(o.clients)), UntilNs: o.until.UnixNano(),
			})
		}
	}
	if !s.log.Map().Settings.Replicated {
		return
	}
	missing, err := control.Read(s.log, fsm.MissingSchedules)
	if err != nil {
		s.cfg.Logger.Warn("cannot compare the snapshot schedules with the other site's", "err", err)
	}
	for _, path := range missing[:min(len(missing), maxReportedSchedules)] {
		r.MissingSchedules = append(r.MissingSchedules, []byte(path))
	}
}

func (s *Service) addFailures(r *wirepb.StatusReply) {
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
