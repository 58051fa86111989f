package admincmd

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// trace answers OpTrace.
func (f *fake) trace(at cfs.NodeID, r *wire.Request) (wire.Response, error) {
	var m wirepb.Trace
	if err := r.Decode(&m); err != nil {
		return wire.Response{}, err
	}
	var ops []optrace.Trace
	for _, o := range f.traces[at] {
		if m.Id == 0 && m.Kind == o.Kind.String() || m.Id != 0 && m.Id>>8 == o.ID>>8 {
			ops = append(ops, o)
		}
	}
	return wire.Response{Body: wire.SlowToPB(ops)}, nil
}

// traced returns a trace whose only stage takes all but one millisecond.
func traced(id uint64, kind string, node uint16, took time.Duration, s optrace.Stage) optrace.Record {
	r := optrace.Record{ID: id, Kind: optrace.NameOf(kind), Node: node, Took: took, Outcome: optrace.NameOf("ok")}
	s.To = took - time.Millisecond
	r.Add(s)
	return r
}

func TestTrace(t *testing.T) { inBubble(t, testTrace) }

func testTrace(t *testing.T) {
	f := newFake(t)
	if code, out, _ := f.run("trace"); code != 0 || out != "no matching operation took longer than 1ms\n" {
		t.Errorf("exit %d: %s", code, out)
	}
	// Servers 1 and 2 have the trace of a mkdir, which server 2 records as a create.
	mkdir := traced(7<<8, "mkdir", 0, 30*time.Millisecond, optrace.Stage{Name: optrace.NameOf("command"), Node: 2, ID: 7<<8 | 1})
	part := traced(7<<8|1, "create", 2, 20*time.Millisecond, optrace.Stage{Name: optrace.NameOf(optrace.Sync)})
	alone := traced(9<<8|1, "create", 1, 5*time.Millisecond, optrace.Stage{Name: optrace.NameOf(optrace.Queue)})
	f.traces = map[cfs.NodeID][]optrace.Trace{
		1: {{Record: mkdir, Client: "web:/mnt"}, {Record: alone}},
		2: {{Record: mkdir, Client: "web:/mnt", With: []optrace.Record{part}}, {Record: part}},
	}
	f.kill(3)
	d := decode[admin.Traces](f, "trace", "--filter", "mkdir")
	if len(d.Operations) != 1 || len(d.Failed) != 1 || d.Failed[0].Node != 3 {
		t.Fatalf("%+v", d)
	}
	o := &d.Operations[0]
	if o.ID != "0000000000000700" || o.Mount != "web:/mnt" || o.TookNS != 30e6 || o.Longest != (admin.LongestStage{Name: "sync", Node: 2, TookNS: 19e6}) {
		t.Errorf("%+v", o)
	}
	if call := o.Root.Children[0]; call.Callee != 2 || len(call.Children) != 1 || call.Children[0].Name != "create" || call.Children[0].FromNS != 45e5 {
		t.Errorf("%+v", call)
	}
	// The slowest create is shown with its parent operation.
	code, out, stderr := f.run("trace", "--filter", "create")
	want := []string{"node 3 did not respond", "0000000000000701  create     20ms  19ms in node 2, sync", "0000000000000901  create     5ms   4ms in node 1, queue",
		"mkdir 0000000000000700:", "the mount: mkdir", "command to node 2", "node 2: create   4.5ms", "███"}
	for _, w := range want {
		if !strings.Contains(out, w) {
			t.Errorf("%q is not in what is printed, exit %d:\n%s%s", w, code, out, stderr)
		}
	}
	if code, out, _ := f.run("trace", "--id", "901"); code != 0 || !strings.Contains(out, "create 0000000000000901:") {
		t.Errorf("exit %d:\n%s", code, out)
	}
	if code, _, stderr := f.run("trace", "--id", "5500"); code != 1 || !strings.Contains(stderr, "operation 5500 not found") {
		t.Errorf("exit %d: %s", code, stderr)
	}
}

// A span may last a day, or start before its operation if the clock was set back.
func TestWaterfallExtremeDurations(t *testing.T) {
	const day = int64(optrace.MaxTook)
	for _, took := range []int64{0, day, math.MaxInt64} {
		var out strings.Builder
		table := cli.NewTable(&out, "STAGE", "FROM", "TOOK", "")
		waterfall(table, &admin.Span{Name: "setlkw", TookNS: took, Children: []admin.Span{{Name: "sync", FromNS: -took, TookNS: took}, {Name: "apply", FromNS: took, TookNS: took}}}, 0, took)
		if err := table.Flush(); err != nil {
			t.Fatal(err)
		}
		if want := strings.Repeat("█", waterfallWidth) + "\n"; took > 0 && !strings.Contains(out.String(), want) || strings.Count(out.String(), "\n") != 4 {
			t.Errorf("%d ns:\n%s", took, out.String())
		}
	}
}

func TestTraceUsageErrors(t *testing.T) {
	for flag, want := range map[string]string{
		"--filter=crate": `--filter: unknown operation kind "crate"`, "--since=0s": "--since: want a positive duration", "--slowest=0": "--slowest: want 1 to 100",
		"--slowest=101": "--slowest: want 1 to 100", "--id=xyz": `--id: invalid ID "xyz"`, "--id=0": `--id: invalid ID "0"`, "--since=never": "--since",
	} {
		// The flags are validated before any server is contacted.
		code, out, stderr := runAdmin(t, "trace", flag, "--server", "127.0.0.1:1")
		if code != 2 || out != "" || !strings.Contains(stderr, want) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: exit %d: %s%s", flag, code, out, stderr)
		}
	}
}
