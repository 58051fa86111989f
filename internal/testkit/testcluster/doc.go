// Package testcluster runs a cluster of real servers inside a test process, with the product's own
// timeouts. The servers use either simulated machines, or loopback sockets and temporary files.
//
//	simhost.Run(t, 1, func(t *testing.T, w *simhost.World) {
//		c := testcluster.New(t, testcluster.Options{World: w, Servers: 3})
//		client := c.NewClient(t, client.Config{})
//		c.Servers[0].CutPower()
//		...
//	})
//
// A Proxy lets a test count, hold, drop, fail or alter the requests of clients.
//
// Prefer simulated machines. Real ones are for code that needs the kernel or another process.
package testcluster
