// Package admission decides in which order the leader's commands enter the Raft log. The log is
// applied in order, so whatever is in it delays everything after it. The queue keeps the log short,
// and lets the excess wait where it can still be overtaken.
//
//	ticket, err := queue.Admit(ctx, request)
//	if err != nil {
//		return err
//	}
//	defer ticket.Close()
//	decodeAndRecall(admission.NewContext(ctx, ticket))
//	if err := ticket.Propose(ctx); err != nil {
//		return err
//	}
//	ticket.Applied(commitAndApply())
//
// # Terms
//
// The cost of a command is the number of rows that the state machine reads and writes for it. It is
// estimated from the encoded command, so that a waiting one takes little memory and a retry little
// time, and is corrected afterwards.
//
// A flow is the commands of one session. A lane is the commands of one [Class]. Each lane has a
// window, which bounds the cost of its admitted commands, so no lane can starve another. Within a
// lane, flows get equal shares of cost by weighted fair queueing. A small command of a flow that
// has been quiet therefore goes first.
//
// # Deadlock freedom
//
// An admitted command may wait only for the log. Before it waits for a client or for another
// command, it must call [Pause], because what it waits for may need admission too.
package admission
