// Package testkit holds the helpers that the tests of all packages share. It imports no other
// package of this module, so any test can use it.
//
//	func TestRestart(t *testing.T) {
//		testkit.Long(t)
//		testkit.NeedRoot(t)
//		server := start(t, testkit.Build(t, "cfs"))
//		testkit.Eventually(t, "the server is ready", server.Ready)
//	}
package testkit
