package volumes

import (
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/clustertime"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/internal/control"
	"github.com/claudefs/claudefs/raftmeta/internal/control/controltest"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func newTestService(t *testing.T) (*Service, *controltest.Log) {
	log := controltest.New(t)
	return New(log, Config{
		Mounts: func() Mounts { return Mounts{} },
		Time:   clustertime.New(time.Now).Read, PollInterval: time.Second, SessionTimeout: time.Second,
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
	testkit.Bubble(t, func(t *testing.T) {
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
	testkit.Bubble(t, func(t *testing.T) {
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

func TestIdleSchedulesReadEachSnapshotOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const schedules = 50
		s, log := newTestService(t)
		for i := range schedules {
			mustServe(t, s, cfs.Op{Kind: cfs.OpSetSchedule, Ino: cfs.RootIno, Name: strconv.Itoa(i), Index: uint64(time.Hour), Flags: 1})
		}
		for _, service := range []*Service{s, New(log, s.cfg)} {
			log.Scanned.Store(0)
			if _, failures, err := service.runSchedules(t.Context(), time.Now()); err != nil || len(failures) > 0 {
				t.Fatal(failures, err)
			}
		}
		if rows := log.Scanned.Load(); rows != 2*schedules {
			t.Errorf("%d schedules with a snapshot each scanned %d rows, want %d", schedules, rows, 2*schedules)
		}
	})
}

func TestConversionWatchListsNoVolumes(t *testing.T) {
	s, log := newTestService(t)
	var w conversionWatch
	for i := range 3 {
		mustServe(t, s, cfs.Op{Kind: cfs.OpSetVolume, Dir: cfs.RootIno, Name: strconv.Itoa(i), Exclusive: true})
		log.Scanned.Store(0)
		if err := w.poll(t.Context(), s); err != nil || log.Scanned.Load() != 0 {
			t.Errorf("a poll scanned %d rows, want 0: %v", log.Scanned.Load(), err)
		}
	}
}

func TestConversionWatchSyncsOnceAtTheEnd(t *testing.T) {
	s, log := newTestService(t)
	dir := log.Mkdir(cfs.RootIno, "v")
	for i := range 600 { // more than one command relabels
		log.Mkdir(dir, strconv.Itoa(i))
	}
	var w conversionWatch
	wantSyncs := func(step string, want int32) {
		t.Helper()
		if err := w.poll(t.Context(), s); err != nil || log.Syncs.Swap(0) != want {
			t.Fatalf("%s: want %d syncs: %v", step, want, err)
		}
	}
	for _, op := range []cfs.Op{{Kind: cfs.OpSetVolume, Ino: dir, Exclusive: true}, {Kind: cfs.OpRemoveVolume, Ino: dir}} {
		log.MustCommit(op)
		wantSyncs("at the start", 0)
		wantSyncs("during the walk", 0)
		log.ReapAll()
		wantSyncs("at the end", 1)
		wantSyncs("after the end", 0)
	}
}

func TestSnapshotFromTheFutureCoversNoInterval(t *testing.T) {
	sched := cfs.Schedule{Name: "h", Every: time.Hour}
	at := func(hour int) time.Time { return time.Date(2030, 1, 2, hour, 10, 0, 0, time.UTC) }
	var taken []cfs.Snapshot
	for _, hour := range []int{10, 18, 11} {
		taken = append(taken, cfs.Snapshot{Name: "h-" + at(hour).Format(snapshotTimeFormat), Schedule: "h", CreatedNS: at(18).UnixNano()})
	}
	for hour, want := range map[int]bool{10: true, 11: true, 12: false, 18: false} {
		if got := hasCurrent(sched, taken, at(hour)); got != want {
			t.Errorf("at %d o'clock: got %v", hour, got)
		}
	}
}
