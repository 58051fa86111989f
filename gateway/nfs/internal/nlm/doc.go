// Package nlm serves the byte-range locks of NFSv3: version 4 of the Network Lock Manager, and the
// part of the Network Status Monitor (NSM) by which both sides announce restarts.
//
//	s, err := nlm.New(ctx, nlm.Config{Exports: exports, Session: c.Session, RPC: server, ...})
//	if err != nil {
//		return err
//	}
//	defer s.Close()
//	server.Register(nlm.Program, nlm.Version, s)
//	server.Register(nlm.StatusProgram, nlm.StatusVersion, s.Status())
//	s.Start()
//
// # Locks
//
// A lock is a cluster lock of the gateway's session, so the cluster decides all conflicts. Its
// owner is a process: a client's address, its host name and a process ID. The server records what
// each process holds, in order to release it when the host restarts.
//
// A blocked request waits in a goroutine. The client learns of the grant from a callback, or when
// it repeats the request. If it no longer wants the lock, the server restores what the process held
// before.
//
// # Restarts
//
// The server stores the address of a client before it grants it a lock. After a restart, a failover
// or the loss of the session, it notifies those clients, and they reclaim their locks. It delays no
// other request meanwhile: a reclaim succeeds only if an earlier session still holds the lock.
//
// Only monitor.changing is held across a request.
package nlm
