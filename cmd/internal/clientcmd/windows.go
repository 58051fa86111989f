package clientcmd

import (
	"os"
	"runtime"
	"runtime/debug"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/internal/clientsize"
	"github.com/claudefs/claudefs/internal/sysmem"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	minInFlight    = 8 << 20
	maxInFlight    = 16 << 30
	maxConnections = 64
)

// Windows holds the flags that size a client. Their defaults follow the machine.
type Windows struct {
	read, write, inFlight units.Bytes
	connections           int
	heap                  *heapLimit // set by Add, and shared by copies
}

// Add declares the flags.
func (f *Windows) Add(fl *pflag.FlagSet) {
	f.heap = new(heapLimit)
	w := clientsize.For(sysmem.Total(), runtime.NumCPU())
	f.read, f.write, f.inFlight = units.Bytes(w.ReadBytes), units.Bytes(w.WriteBytes), units.Bytes(w.InFlightBytes)
	fl.Var(&f.read, "read-memory", "size of the in-memory stripe cache for small reads; 0 disables it")
	fl.Var(&f.write, "write-memory", "limit of written data that is not yet committed")
	fl.Var(&f.inFlight, "in-flight", "limit of data being sent to servers; a file is read ahead by a quarter of it")
	fl.IntVar(&f.connections, "connections", w.Connections, "limit of data connections to each server")
}

// Check returns a usage error for a value that is out of range.
func (f *Windows) Check() error {
	switch {
	case f.write < client.MinMemoryBytes || int64(f.write) > sysmem.Total():
		return cli.Usage("--write-memory", "want at least 32MiB, and no more than the machine's memory")
	case f.inFlight < minInFlight || f.inFlight > maxInFlight:
		return cli.Usage("--in-flight", "want a size from 8MiB to 16GiB")
	case f.connections < 1 || f.connections > maxConnections:
		return cli.Usage("--connections", "want a number from 1 to 64")
	}
	return nil
}

// Apply returns cfg with the windows.
func (f *Windows) Apply(cfg client.Config) client.Config {
	cfg.ReadBytes, cfg.MemoryBytes = int64(f.read), int64(f.write)
	cfg.InFlightBytes, cfg.Connections = int64(f.inFlight), f.connections
	if f.heap != nil {
		cfg.OnDirtyMemory = f.heap.addDirty
	}
	return cfg
}

// LimitHeap sets the soft limit of the heap and the dirty data together, which is GOMEMLIMIT if
// that is set. The process needs extraBytes beside its client.
func (f *Windows) LimitHeap(extraBytes int64) {
	if os.Getenv("GOMEMLIMIT") != "" {
		f.heap.set(debug.SetMemoryLimit(-1))
		return
	}
	f.heap.set(clientsize.HeapBytes(sysmem.Total(), int64(f.write)) + extraBytes)
}
