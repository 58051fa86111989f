package servercmd

import (
	"runtime"
	"syscall"

	"github.com/claudefs/claudefs/internal/sysmem"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/node"
	"github.com/spf13/pflag"
)

func (f *flags) addWindows(fl *pflag.FlagSet) {
	w := &f.cfg.Windows
	fl.Var((*units.Bytes)(&w.BufferBytes), "buffer-memory", "locked memory for reads and writes of shards (default: 64MiB for each device, as cores and memory allow, at least 128MiB)")
	fl.Var((*units.Bytes)(&w.ReplyBytes), "reply-memory", "limit on data that waits for slow readers (default: 1/16 of the memory, at least twice --buffer-memory)")
	fl.Var((*units.Bytes)(&w.ChecksumCacheBytes), "checksum-cache", "size of each device's checksum cache (default: a share of 1/16 of the memory, at least 64MiB)")
	fl.IntVar(&w.RepairStripes, "repair-stripes", 0, "stripes that this server rebuilds or moves at a time (default: 4 for each device, as cores and memory allow, at least 8)")
	fl.IntVar(&w.PeerConnections, "peer-connections", 0, "connections to each other server for repair (default: one for every 8 repair stripes, at most 16)")
	fl.IntVar(&w.QueueDepth, "queue-depth", 0, "operations in flight on each device (default: 256 to 1024, from the cores per device)")
	fl.IntVar(&w.MetadataFiles, "metadata-files", 0, "metadata tables that a voter keeps open (default: 1/16 of the limit on open files, at least 512)")
}

// thisMachine returns the resources that this process may use.
func thisMachine() node.Machine {
	var files syscall.Rlimit
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) // node.Start reports a failure.
	return node.Machine{MemoryBytes: sysmem.Total(), Cores: runtime.GOMAXPROCS(0), OpenFiles: int(min(files.Cur, 1<<30))}
}
