package perf

import (
	"maps"
	"testing"
	"time"

	"github.com/claudefs/claudefs/perf/internal/gatewaybench"
)

func TestGatewayValues(t *testing.T) {
	type sample = gatewaybench.Sample
	const elapsed = 2 * time.Second
	for _, test := range []struct {
		sample sample
		want   Values
	}{
		{sample{Elapsed: elapsed, Bytes: 4e9}, Values{BytesPerSecond: 2e9}},
		{sample{Elapsed: elapsed, Bytes: 4e9, ServerCPU: time.Second, ServerBytes: 7}, Values{BytesPerSecond: 2e9, ServerCorePerGB: 0.25, ServerMemory: 7}},
		{sample{Elapsed: elapsed, Ops: 10, ServerCPU: time.Millisecond, ServerBytes: 7}, Values{IOPS: 5, ServerCPU: 100, ServerMemory: 7}},
		{sample{Elapsed: elapsed, Ops: 3, LatenciesUS: []float64{9, 1, 2}}, Values{IOPS: 1.5, P50: 2}},
		{sample{LatenciesUS: []float64{9}}, Values{P50: 9}},
		{sample{Elapsed: elapsed, Growth: new(0.0)}, Values{Seconds: 2, LiveBytes: 0}},
	} {
		if got := gatewayValues(test.sample); !maps.Equal(got, test.want) {
			t.Errorf("%+v: got %v, want %v", test.sample, got, test.want)
		}
	}
}
