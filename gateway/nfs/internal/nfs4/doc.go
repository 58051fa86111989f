// Package nfs4 is an NFSv4.1 server (RFC 8881) and a pNFS metadata server for flexible file layouts
// (RFC 8435). It has no delegations, named attributes, NFSv4 ACLs or RPCSEC_GSS. Of minor version
// 2, whose features are all optional, it has only extended attributes (RFC 8276).
//
//	s, err := nfs4.New(ctx, nfs4.Config{Exports: exports, ...})
//	if err != nil {
//		return err
//	}
//	defer s.Close()
//	rpcServer.Register(proto.Program, proto.Version, s)
//
// A COMPOUND is decoded and executed one operation at a time. Each operation is a method of
// compound that reads its arguments, calls package state and package vfs, and appends its results.
//
// An open is an entry in the state table, and keeps its file with [client.Client.Keep]. Its I/O
// takes the same path as that of NFSv3, through [vfs.FS.Preauthorized], so all writes of an export
// share one verifier.
//
// # Lock order
//
//	recorder.saving
//	backChannel.slot
//	  state.Table.mu
//
// No request holds a lock while it waits for a client.
package nfs4
