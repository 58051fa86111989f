// Package contact decides which of a gateway's requests run. It keeps a gateway from running a
// change that its client has given up, because the client may have repeated it at another gateway
// and gone on to make newer changes. It also keeps an overloaded gateway doing useful work.
//
//	m := contact.Start(c, log)
//	defer m.Close()
//
//	conn := m.Accept(serverCtx, closeWhenIdle) // for each connection
//	defer conn.End()
//
//	ctx := conn.For(contact.Change) // for each request
//	if err := contact.Await(ctx); err != nil {
//		contact.DelayRefusal(ctx, lastByte)
//		return err // The client must retry.
//	}
//	ctx, cancel := contact.WithDeadline(ctx, lastByte) // for each metadata step of a change
//	defer cancel()
//	return contact.Step(ctx, unlink)
//
// A change counts as abandoned when its connection ends, when its deadline passes, and when the
// gateway loses contact with the cluster. Its context then ends, so package client stops sending
// its commands. The leader enforces the deadline for those that were sent; see package expiry.
//
// # Losing contact
//
// The gateway has lost contact if it has had no evidence of a leader for [MaxSilence]. The cause
// may be the network, an outage of the cluster, or a pause of the process or its machine. Its
// connections, including new ones, are then in the state lost. When contact is back they become
// stale, because their sockets may hold requests of any age. A stale connection finishes its reads
// and is closed.
//
//	request       inContact  lost                     stale
//	Call (NFS)    run        refuse                   refuse
//	Read (S3)     run        wait                     run
//	Change (S3)   run        refuse, but reply later  refuse
//
// To refuse a request is to cancel it and to tell its client to retry. A late reply is sent when
// contact is back, or after [RefusalDelay]. A new read waits for up to [ReadPatience], and one that
// is running goes on. A health probe fails at once while contact is lost.
//
// # Overload
//
// A step is a part of a change that works on metadata. An overloaded gateway runs only as many
// steps at once as it can finish well within their deadline. The others wait, oldest request first,
// and fail with [ErrOverloaded] after a third of it. Reads and transfers are not steps.
//
// Monitor.mu and admission.mu are leaf locks.
package contact
