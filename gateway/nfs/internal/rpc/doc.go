// Package rpc implements ONC RPC version 2 (RFC 5531) over TCP and UDP, with AUTH_NONE and
// AUTH_SYS. Calls travel in both directions on a connection, as the NFSv4.1 back channel requires.
//
//	s := rpc.NewServer(rpc.Config{})
//	s.Register(program, version, handler)
//	s.Serve(listener)
//	defer s.Close()
//
// # Limits
//
// A call occupies a slot from its first byte until its reply has been written. A slot includes
// small buffers. Larger requests and replies take pooled buffers from two separate budgets, so a
// call that waits for reply memory never waits for another such call. A connection may use only a
// share of the slots and of each budget. If it has used its share, the server stops reading it.
//
// A connection is stalled while its peer sends part of a record or does not read a reply. The
// server closes it after Config.StallTimeout, or much sooner if other calls are waiting for slots
// or memory.
//
// A handler that calls its own connection must use a timeout: the reply may be queued behind calls
// for which the connection has no slot.
package rpc
