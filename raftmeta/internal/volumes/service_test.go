package volumes

import (
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func newTestService(t *testing.T) (*Service, *controltest.Log) {
	log := controltest.New(t)
	return New(log, Config{
		Now: time.Now, PollInterval: time.Second, SessionTimeout: time.Second,
		Metrics: NewMetrics(nil), Logger: slog.New(slog.DiscardHandler),
	}), log
}

func mustServe(t *testing.T, s *Service, op cfs.Op) cfs.Kind {
	t.Helper()
	reply, err := s.Serve(t.Context(), &cfs.Command{Ops: []cfs.Op{op}})
	if err != nil {
		t.Fatalf("%v: %v", op.Kind, err)
	}
	return reply.Kind
}

func TestCreateVolumeAndItsDirectory(t *testing.T) {
	s, log := newTestService(t)
	op := cfs.Op{Kind: cfs.OpSetVolume, Dir: cfs.RootIno, Name: "v", Exclusive: true, Quota: cfs.Quota{Bytes: 7}}
	if kind := mustServe(t, s, op); kind != cfs.KindOK || log.Syncs.Load() != 1 {
		t.Errorf("got %v after %d syncs, want success after 1", kind, log.Syncs.Load())
	}
	if list, err := List(log); err != nil || len(list) != 2 || list[1].Quota != op.Quota {
		t.Errorf("List = %+v, %v", list, err)
	}
	if open, err := control.Read(log, fsm.Sessions); err != nil || len(open) > 0 {
		t.Errorf("open sessions = %v, %v, want none", open, err)
	}
}

func TestScheduleKeepsTheNewestSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, log := newTestService(t)
		mustServe(t, s, cfs.Op{Kind: cfs.OpSetSchedule, Ino: cfs.RootIno, Name: "h", Index: uint64(time.Hour), Flags: 2})
		go s.Run(t.Context())
		time.Sleep(150 * time.Minute)
		// The service of a later term must not repeat the snapshot of the current interval.
		if _, failures, err := New(log, s.cfg).runSchedules(t.Context(), time.Now()); err != nil || len(failures) > 0 {
			t.Fatal(failures, err)
		}
		taken, err := s.readScheduled(cfs.Schedule{Dir: cfs.RootIno, Name: "h"})
		if err != nil || len(taken) != 2 || taken[0].Name != "h-2000-01-01T01-00-00Z" || log.Syncs.Load() != 3 {
			t.Errorf("after %d syncs the snapshots are %+v, %v", log.Syncs.Load(), taken, err)
		}
	})
}

func TestStatusReportsFailingSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestService(t)
		mustServe(t, s, cfs.Op{Kind: cfs.OpSetSchedule, Ino: cfs.RootIno, Name: "h", Index: uint64(time.Hour), Flags: 1})
		if _, err := s.ensureDir(t.Context(), cfs.RootIno, cfs.SnapshotsDirName); err != nil {
			t.Fatal(err)
		}
		go s.Run(t.Context())
		time.Sleep(2 * time.Second)
		var status wirepb.StatusReply
		s.AddStatus(&status)
		if status.FailingSchedules != 1 || !strings.Contains(string(status.ScheduleFailures[0].Reason), "rename it") {
			t.Errorf("status = %v", &status)
		}
	})
}

// countingLog counts the rows that are scanned.
type countingLog struct {
	Log
	rows int
}

func (l *countingLog) View(fn func(fsm.Reader) error) error {
	return l.Log.View(func(r fsm.Reader) error { return fn(countingReader{r, &l.rows}) })
}

type countingReader struct {
	fsm.Reader
	rows *int
}

func (r countingReader) Scan(lo, hi []byte, fn func(k, v []byte) (bool, error)) error {
	return r.Reader.Scan(lo, hi, func(k, v []byte) (bool, error) {
		*r.rows++
		return fn(k, v)
	})
}

func TestIdleSchedulesReadEachSnapshotOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const schedules = 50
		s, log := newTestService(t)
		for i := range schedules {
			mustServe(t, s, cfs.Op{Kind: cfs.OpSetSchedule, Ino: cfs.RootIno, Name: strconv.Itoa(i), Index: uint64(time.Hour), Flags: 1})
		}
		counted := &countingLog{Log: log}
		for _, service := range []*Service{s, New(counted, s.cfg)} {
			if _, failures, err := service.runSchedules(t.Context(), time.Now()); err != nil || len(failures) > 0 {
				t.Fatal(failures, err)
			}
		}
		if counted.rows != 2*schedules {
			t.Errorf("%d schedules with a snapshot each scanned %d rows, want %d", schedules, counted.rows, 2*schedules)
		}
	})
}
