package demo

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/bpf"
	"github.com/claudefs/claudefs/internal/latency"
)

func TestBreakdownNamesMissingProbes(t *testing.T) {
	h := new(latency.Histogram)
	h.Record(time.Millisecond, 3)
	s := &bpf.Snapshot{Latencies: map[bpf.Key]*latency.Histogram{
		{Series: bpf.Uring, PID: 1, Op: "read_fixed"}: h,
		{Series: bpf.Uring, PID: 2, Op: "read"}:       h,
		{Series: bpf.Uring, PID: 1, Op: "write"}:      h,
	}}
	lines := breakdown(s, []int{1}, []bpf.Missing{{Err: errors.New("no FUSE tracepoints")}})
	text := strings.Join(strings.Fields(strings.Join(lines, " ")), " ")
	for _, want := range []string{"reply 0 - -", "in a server 3 1", "not measured: no FUSE tracepoints"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing from %q", want, text)
		}
	}
}
