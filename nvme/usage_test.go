package nvme

import (
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/sim"
	"github.com/claudefs/claudefs/internal/testkit"
)

// hangingDiscards is a device whose discards wait until release is closed.
type hangingDiscards struct {
	Device
	release chan struct{}
}

func (d hangingDiscards) Discard(off, n int64) error {
	<-d.release
	return d.Device.Discard(off, n)
}

// A heartbeat calls Usage, FeedPosition and Silent. The test deadlocks if one takes Log.mu.
func TestHeartbeatFiguresNeedNoLock(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		r := newSimRig(t)
		dev := hangingDiscards{simDisk(sim.DiskConfig{SizeBytes: deviceBytes(8)}, KindBlock), make(chan struct{})}
		defer close(dev.release)
		if err := Format(dev, Superblock{ClusterID: testCluster, SegmentBytes: testSegment}, false); err != nil {
			t.Fatal(err)
		}
		l := r.log(dev, LogOptions{IdleAfter: -1})
		const size = testSegment * 3 / 4
		r.mustPut(l, testKey(0), size)
		r.mustPut(l, testKey(1), size)
		l.SetFeedPosition(3)
		time.Sleep(2 * DefaultCheckpoint)
		l.Delete([]Key{testKey(0)})
		time.Sleep(time.Minute)

		l.mu.Lock()
		defer l.mu.Unlock()
		if u, pos := l.Usage(), l.FeedPosition(); u.LiveBytes != size || pos != 3 {
			t.Errorf("usage %+v, feed position %d", u, pos)
		}
		if silent := l.Silent(); silent != time.Minute {
			t.Errorf("a discard has hung for a minute, but Silent returns %v", silent)
		}
	})
}
