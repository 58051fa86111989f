// Package control is the base of the leader's services: their view of the replicated log, and the
// control loop that runs their periodic tasks.
//
// A service reads the state and proposes commands through a [Log]. It knows nothing else of Raft,
// so its tests run against the in-memory log of package controltest. A periodic task compares the
// state with what it should be, and commits the difference:
//
//	func (s *Service) Reap(ctx context.Context) error {
//		usage, err := control.Read(s.log, fsm.ReadUsage)
//		if err != nil || !usage.Reapable {
//			return err
//		}
//		return control.Commit(ctx, s.log, cfs.Op{Kind: cfs.OpReap})
//	}
//
// The [Loop] runs all tasks on one goroutine. A task must not wait for a client, because another
// task expires the sessions of dead clients. Such work needs a goroutine of its own.
package control
