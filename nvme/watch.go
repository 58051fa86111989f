package nvme

import (
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/iopath"
)

// watched is a device of which it is known when it last answered.
type watched struct {
	Device
	running atomic.Int32
	heardNS atomic.Int64 // when it last answered, or was asked with nothing under way
}

func (w *watched) begin() {
	// The time is stored first, or silent could see the operation with the time of an old one.
	if w.running.Load() == 0 {
		w.heardNS.Store(time.Now().UnixNano())
	}
	w.running.Add(1)
}

func (w *watched) end() {
	w.heardNS.Store(time.Now().UnixNano())
	w.running.Add(-1)
}

func (w *watched) Read(p []byte, off int64) error {
	w.begin()
	defer w.end()
	return w.Device.Read(p, off)
}

func (w *watched) ReadMany(ops []iopath.ReadOp) error {
	w.begin()
	defer w.end()
	return w.Device.ReadMany(ops)
}

func (w *watched) Write(ops []iopath.WriteOp) error {
	w.begin()
	defer w.end()
	return w.Device.Write(ops)
}

func (w *watched) Flush() error {
	w.begin()
	defer w.end()
	return w.Device.Flush()
}

func (w *watched) Discard(off, n int64) error {
	w.begin()
	defer w.end()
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
