// Package simhost runs real code on simulated machines, in a testing/synctest bubble.
//
//	simhost.Run(t, seed, func(t *testing.T, w *simhost.World) {
//		m := w.NewMachine()
//		n, err := node.Start(ctx, node.Config{
//			Network: m.Network(), Boot: simhost.Boot, Listen: m.IP + ":9400",
//			DataDir: m.Dir + "/data", Devices: []string{m.AddDevice(256 << 20)}, ...
//		})
//	})
//
// The clock advances only while every goroutine is blocked, so the load of the real machine cannot
// cause a timeout. Waiting is nearly free, but work is not, and a busy loop stops the clock.
// Real temporary files also work, as data directories and as devices.
//
// With the standard runtime, a goroutine that waits for a sync.Mutex stops the clock. The test then
// hangs if the holder waits for I/O or a timer: make that lock a chanlock.Mutex.
package simhost
