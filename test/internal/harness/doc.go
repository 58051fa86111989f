// Package harness starts clusters of real processes, mounts and gateways for the packages under
// test. Its functions fail the test on an error, and clean up when the test ends.
//
//	func TestMain(m *testing.M) { harness.Main(m) }
//
//	func TestSomething(t *testing.T) {
//		if harness.InChild(t) { // Optional: run in parallel with other tests.
//			return
//		}
//		c := harness.Start(t, nil)
//		m := harness.Mount(t, c, "a")
//		...
//		harness.Settle(t, c, m)
//	}
package harness
