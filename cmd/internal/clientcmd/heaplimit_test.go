package clientcmd

import (
	"runtime/debug"
	"testing"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/client"
)

func TestDirtyDataLowersTheHeapLimit(t *testing.T) {
	original := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(original) })
	var w Windows
	w.Add(new(pflag.FlagSet))
	report := w.Apply(client.Config{}).OnDirtyMemory
	for _, step := range []struct {
		name string
		do   func()
		want int64
	}{
		{"dirty data without a limit", func() { report(100 << 20) }, original},
		{"the limit", func() { w.heap.set(1000 << 20) }, 900 << 20},
		{"more dirty data", func() { report(200 << 20) }, 700 << 20},
		{"more than the limit", func() { report(2000 << 20) }, 250 << 20},
		{"its commit", func() { report(-2300 << 20) }, 1000 << 20},
	} {
		step.do()
		if got := debug.SetMemoryLimit(-1); got != step.want {
			t.Errorf("after %s the limit is %d, want %d", step.name, got, step.want)
		}
	}
}
