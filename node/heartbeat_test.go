package node

import (
	"sync"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
)

// Work on a device that hangs holds adminMu, which the admission of another device needs.
func TestHeartbeatsContinueWhileAdmissionWaits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := start(t, aloneConfig(t, t.TempDir()))
		waitStatus(t, n.Addr(), devicesUp(2))
		id := cfs.MakeDeviceID(1, 1)
		c := n.devices.find(id)
		n.adminMu.Lock()
		unlock := sync.OnceFunc(n.adminMu.Unlock)
		defer unlock()
		n.store.RemoveDevice(id)
		n.devices.mu.Lock()
		c.admitted = false
		n.devices.mu.Unlock()
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if gap := time.Since(time.Unix(0, n.heardNS.Load())); gap > heartbeatEvery+heartbeatRetry {
				t.Fatalf("no heartbeat for %v", gap)
			}
		}
		waitStatus(t, n.Addr(), devicesUp(1))
		unlock()
		waitStatus(t, n.Addr(), devicesUp(2))
	})
}
