package store

import (
	"context"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxReadBytes bounds the memory of a device's reads.
	maxReadBytes = 48 << 20
	// silent is when a device that answers nothing gets no more than maxProbes requests at a time.
	silent    = 3 * time.Second
	maxProbes = 8
	// hangs is when it counts as lost until it answers.
	hangs = 10 * time.Second
)

// What a device was asked keeps its memory until it answers, and cannot be taken back. So one that hangs would come to have all memory
// of its node, and all places of the connections to it, while clients go on asking. It is refused more before that, which sends them to the
// other shards.

// enter lets in a request of n bytes to be read, 0 for a put, whose memory is there; it ends with leave. Reads beyond their bound wait
// while the device answers.
func (d *device) enter(ctx context.Context, op string, n int) error {
	for ok := d.reads.TryAcquire(int64(n)); !ok; {
		waiting, cancel := context.WithTimeout(ctx, silent)
		ok = d.reads.Acquire(waiting, int64(n)) == nil
		cancel()
		switch {
		case ok:
		case ctx.Err() != nil:
			return cfs.E(op, cfs.Canceled, ctx.Err())
		case d.log.Silent() > silent:
			return d.hanging(op)
		}
	}
	if d.inside.Add(1) > maxProbes && d.log.Silent() > silent {
		d.leave(n)
		return d.hanging(op)
	}
	return nil
}

func (d *device) leave(n int) {
	d.inside.Add(-1)
	d.reads.Release(int64(n))
}

func (d *device) hanging(op string) error {
	return cfs.Errorf(op, cfs.Unavailable, "device %s is not responding", d.id)
}

// Hangs reports a device that has answered nothing for a while though it was asked.
func (s *Store) Hangs(id cfs.DeviceID) bool {
	d := s.find(id)
	return d != nil && d.log.Silent() > hangs
}
