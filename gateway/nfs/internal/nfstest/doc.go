// Package nfstest holds what the tests of the gateway's packages share. They run against a real
// single-node cluster:
//
//	var env nfstest.Env
//
//	func TestMain(m *testing.M) { env.Main(m) }
package nfstest
