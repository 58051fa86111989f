package node

import (
	"cmp"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/units"
	"github.com/claudefs/claudefs/iopath"
	"github.com/claudefs/claudefs/nvme"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/store"
)

const (
	// deviceBufferBytes keeps one device busy with puts and gets.
	deviceBufferBytes = 64 << 20
	// minBufferBytes leaves room for puts beside unread replies and the reads of a hung device.
	minBufferBytes = 2 * deviceBufferBytes
	// maxPeerConns bounds the connections that repair opens to one server.
	maxPeerConns = 16
	// maxQueueDepth is the usual depth of an NVMe queue.
	maxQueueDepth = 1024
)

// Machine describes the resources from which a server derives its Windows. The zero value selects
// the windows of a small machine, whatever the host.
type Machine struct {
	MemoryBytes int64
	Cores       int
	OpenFiles   int // the limit of the process
}

// Windows limit what a server keeps in flight and in memory. A zero field is derived at the start
// from the Machine and the number of devices.
type Windows struct {
	BufferBytes        int64 // registered memory for puts and gets
	ReplyBytes         int64 // shards that readers have requested and not yet received
	ChecksumCacheBytes int64 // of each device
	RepairStripes      int   // stripes in repair, over all devices
	PeerConnections    int   // to each other server, for repair
	QueueDepth         int   // operations in each device's ring
	MetadataFiles      int   // open tables of the metadata store
}

// windows returns c.Windows with each zero field derived. It does not inspect the host.
func (c *Config) windows(devices int) Windows {
	w, m := c.Windows, c.Machine
	busy := min(devices, m.Cores) // It takes about one core to keep a device busy.
	w.BufferBytes = cmp.Or(w.BufferBytes, max(minBufferBytes, min(int64(busy)*deviceBufferBytes, m.MemoryBytes/32)))
	w.ReplyBytes = cmp.Or(w.ReplyBytes, max(2*w.BufferBytes, m.MemoryBytes/16))
	w.ChecksumCacheBytes = cmp.Or(w.ChecksumCacheBytes, max(nvme.DefaultCRCCacheBytes, m.MemoryBytes/16/int64(devices+spareDevices)))
	stripes := min(busy*store.DefaultDeviceRepairStripes, int(m.MemoryBytes/32/store.RepairStripeBytes))
	w.RepairStripes = cmp.Or(w.RepairStripes, max(store.DefaultRepairStripes, stripes))
	w.PeerConnections = cmp.Or(w.PeerConnections, max(1, min(w.RepairStripes/store.DefaultRepairStripes, maxPeerConns)))
	w.QueueDepth = cmp.Or(w.QueueDepth, max(iopath.DefaultRingEntries, min(32*m.Cores/max(devices, 1), maxQueueDepth)))
	unclaimed := m.OpenFiles - ownDescriptors - c.MaxConnections
	w.MetadataFiles = cmp.Or(w.MetadataFiles, max(kv.DefaultOpenFiles, min(m.OpenFiles/16, unclaimed, 1<<16)))
	return w
}

// deviceRepairStripes returns one device's share of the stripes in repair.
func (w Windows) deviceRepairStripes(devices int) int {
	return max(store.DefaultDeviceRepairStripes, w.RepairStripes/max(devices, 2))
}

// arenaBytes returns the size of an arena for the given number of devices. A request that finds the
// arena exhausted waits, which stops the reading of its socket.
func (w Windows) arenaBytes(devices int) int {
	return int(w.BufferBytes) + w.RepairStripes*store.RepairStripeBytes + devices*nvme.LogArenaBytes
}

// check rejects a window that is set and out of range for a machine.
func (w Windows) check(m Machine) error {
	memory := cmp.Or(m.MemoryBytes/2, 1<<40)
	for _, f := range []struct {
		flag     string
		n, least int64
	}{
		{"--buffer-memory", w.BufferBytes, minBufferBytes},
		{"--reply-memory", w.ReplyBytes, minBufferBytes},
		{"--checksum-cache", w.ChecksumCacheBytes, 1 << 20},
	} {
		if f.n != 0 && (f.n < f.least || f.n > memory) {
			return cfs.Errorf(f.flag, cfs.Usage, "%s is out of range: want at least %s, and at most half of the memory (%s)",
				units.Format(f.n), units.Format(f.least), units.Format(memory))
		}
	}
	for _, f := range []struct {
		flag           string
		n, least, most int
	}{
		{"--repair-stripes", w.RepairStripes, 1, int(memory / 2 / store.RepairStripeBytes)},
		{"--peer-connections", w.PeerConnections, 1, maxPeerConns},
		{"--queue-depth", w.QueueDepth, 16, maxQueueDepth},
		{"--metadata-files", w.MetadataFiles, 128, cmp.Or(m.OpenFiles/2, 1<<20)},
	} {
		if f.n != 0 && (f.n < f.least || f.n > f.most) {
			return cfs.Errorf(f.flag, cfs.Usage, "%d is out of range: want %d to %d", f.n, f.least, f.most)
		}
	}
	return nil
}
