// Package patience records what the clients of the front ends see in an election, in an outage and
// under overload, and compares that with the table in the manual. It runs in the simulator and with
// real processes.
//
//	p := patience.NewProgram(patience.Mount, call)
//	patience.Populate(t, mkdir, write, p)
//	patience.Disrupt(t, patience.Election, killLeader, p)
//	patience.Disrupt(t, patience.Outage, stopServersFor25Seconds, p)
//	// Limit the session of p to patience.LimitOps operations a second.
//	patience.Saturate(t, 0.8, p)
//	patience.Check(t, p)
//
// Every function waits for the calls that it starts, so a call must have a time limit.
package patience
