package nvme

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/iopath"
)

// unitBytes is the transfer that counts as much as an operation in Log.Work.
const unitBytes = 256 << 10

// watched is a device of which it is known when it last answered.
type watched struct {
	Device
	running atomic.Int32
	heardNS atomic.Int64 // when it last answered, or was asked with nothing under way
	busyNS  atomic.Int64 // see Log.Work
	units   atomic.Uint64
}

func (w *watched) begin() {
	// The time is stored first, or silent could see the operation with the time of an old one.
	if w.running.Load() == 0 {
		w.heardNS.Store(time.Now().UnixNano())
	}
	w.running.Add(1)
}

// end records the completion of an operation that transferred the given bytes.
func (w *watched) end(bytes int) {
	now := time.Now().UnixNano()
	w.busyNS.Add(now - w.heardNS.Swap(now))
	w.units.Add(uint64(1 + bytes/unitBytes))
	w.running.Add(-1)
}

func (w *watched) Read(p []byte, off int64) error {
	w.begin()
	defer w.end(len(p))
	return w.Device.Read(p, off)
}

func (w *watched) ReadMany(ops []iopath.ReadOp) error {
	w.begin()
	defer w.end(batchBytes(ops))
	return w.Device.ReadMany(ops)
}

func (w *watched) Write(ops []iopath.WriteOp) error {
	w.begin()
	defer w.end(batchBytes(ops))
	return w.Device.Write(ops)
}

func (w *watched) Flush() error {
	w.begin()
	defer w.end(0)
	return w.Device.Flush()
}

func (w *watched) Discard(off, n int64) error {
	w.begin()
	defer w.end(0)
	return w.Device.Discard(off, n)
}

// silent is how long the device has answered nothing that it was asked; 0 where it was asked nothing.
func (w *watched) silent() time.Duration {
	if w.running.Load() == 0 {
		return 0
	}
	return time.Since(time.Unix(0, w.heardNS.Load()))
}

// Silent is how long the device has answered nothing though operations are under way; 0 where none is. It takes no lock.
func (l *Log) Silent() time.Duration { return l.watched.silent() }

// Work returns the time during which the device had operations in flight, and the work that it did
// then: a unit for each operation and for each 256 KiB. Their quotient does not grow with the queue.
func (l *Log) Work() (busy time.Duration, units uint64) {
	return time.Duration(l.watched.busyNS.Load()), l.watched.units.Load()
}

func batchBytes(ops []iopath.Transfer) (n int) {
	for i := range ops {
		n += len(ops[i].P)
	}
	return n
}
