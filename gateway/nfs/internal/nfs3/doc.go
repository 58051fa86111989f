// Package nfs3 serves NFS version 3 (RFC 1813) and its ACL protocol on a table of exports.
//
//	s := nfs3.New(nfs3.Config{Client: c, Exports: exports, Observer: o})
//	rpcServer.Register(nfs3.Program, nfs3.Version, s)
//	rpcServer.Register(nfs3.ACLProgram, nfs3.Version, s.ACL())
//
// The server keeps no state for a client except the duplicate request cache. Each procedure decodes
// all its arguments, resolves its file handles, calls package vfs and appends its results. If it
// returns an error instead, the server writes the status and the attributes that go with it.
//
// # Weak cache consistency
//
// A client keeps its cache if the attributes from before a change match those that it has cached.
// The server cannot read them atomically with the change, so it sends them only if the gateway's
// lease proves that no other change came between. WRITE always sends them: buffered writes cannot
// be told apart, and clients that write one file at the same time must use locks.
package nfs3
