package events

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/ops"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func TestHistoriesConverge(t *testing.T) {
	a, b := NewHistory(1), NewHistory(2)
	a.Add(wire.EventFailure, "kept")
	a.Add(wire.EventCommand, "evicted")
	b.Merge(a.Since(0, 0).Events)
	for range 2 * maxPerKind {
		a.Add(wire.EventCommand, "flood")
	}
	all := a.Since(0, 0)
	if len(all.Events) != maxPerKind+1 || all.Events[0].Text != "kept" {
		t.Fatalf("%d events, starting with %v", len(all.Events), all.Events[0])
	}
	a.Merge(b.Since(0, 0).Events)
	if again := a.Since(all.History, all.Next).Events; len(again) != 0 {
		t.Errorf("known or evicted events came back: %v", again)
	}
}

func TestFullHistoryFitsHalfAFrame(t *testing.T) {
	h, long := NewHistory(1), strings.Repeat("é\xff", maxText)
	for _, kind := range append(wire.EventKinds(), "other") {
		for range maxPerKind {
			h.Record(&wirepb.Event{Kind: kind, Text: long, Caller: long, Dir: 1})
		}
	}
	if raw, err := proto.Marshal(h.Since(0, 0)); err != nil || len(raw) > wire.MaxBody/2 {
		t.Errorf("%d bytes, %v", len(raw), err)
	}
}

func TestRackOutageIsAFewEvents(t *testing.T) {
	var old, now cfs.Map
	for i := range 120 {
		id := cfs.MakeDeviceID(cfs.NodeID(1+i/12), uint16(i%12))
		old.Devices = append(old.Devices, cfs.Device{ID: id, State: cfs.StateDown})
		now.Devices = append(now.Devices, cfs.Device{ID: id, State: cfs.StateOut, Draining: i == 0})
		now.Jobs = append(now.Jobs, cfs.Job{Device: id, Kind: cfs.JobRebuild, State: cfs.JobRunning})
	}
	h := NewHistory(1)
	h.AddMapChanges(&old, &now)
	var got []string
	for _, e := range h.Since(0, 0).Events {
		got = append(got, e.Text)
	}
	slices.Sort(got)
	if want := []string{
		"device 1/0 is removed",
		"each of 119 devices is out because it was down for too long: 1/1, 1/2, 1/3, 1/4, 1/5, 1/6, 1/7, ..., 10/11",
		"the rebuild of each of 120 devices is running: 1/0, 1/1, 1/2, 1/3, 1/4, 1/5, 1/6, ..., 10/11",
	}; !slices.Equal(got, want) {
		t.Errorf("events %q", got)
	}
}

func TestLogTap(t *testing.T) {
	h, out := NewHistory(1), &bytes.Buffer{}
	tap := NewLogTap(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelError}), h)
	log := slog.New(tap).With("device", "1/0")
	for range maxLines {
		log.Info("scrubbed")
		log.Error("damaged shard", "err", "/a/file")
	}
	if got := h.Since(0, 0).Events; len(got) != 1 || got[0].Text != "device 1/0: damaged shard" {
		t.Errorf("events: %v", got)
	}
	if passed, kept := strings.Count(out.String(), "\n"), bytes.Count(tap.Tail(), []byte("scrubbed")); passed != maxLines || kept != maxLines/2 {
		t.Errorf("passed %d lines, and kept %d of level Info", passed, kept)
	}
}

// FuzzMerge checks that any history file can be served and saved again.
func FuzzMerge(f *testing.F) {
	f.Add([]byte("\x0a\x0e\x08\x01\x1a\x07failure\x22\x01x"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		var saved wirepb.MonitorReply
		if proto.Unmarshal(raw, &saved) != nil {
			return
		}
		h := NewHistory(1)
		h.Merge(saved.Events)
		if _, err := proto.Marshal(h.Since(0, 0)); err != nil {
			t.Error(err)
		}
	})
}

func TestDescribeOwnerQuota(t *testing.T) {
	for id, want := range map[uint32]string{1042: "quota set for user 1042", cfs.DefaultOwner: "default user quota set"} {
		op := ops.SetOwnerQuota{OwnerKind: cfs.OwnerUser, OwnerID: uint64(id)}.Op()
		if got := describeVolumeOp(&op); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
