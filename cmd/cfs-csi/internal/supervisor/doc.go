// Package supervisor keeps the daemons of one class running, as a container's main process.
//
//	err := supervisor.Run(ctx, supervisor.Config{Program: "cfs", Class: class, Args: flags, ...})
//
// A supervisor's own generation (see package generation) is the one with its settings. It takes
// that over, recovers it or mounts it, and becomes the leader once the session is live. The leader
// takes over the older generations with their own settings, and removes each after its last pod.
//
// During an upgrade, two pods supervise a class. The displaced one stands by, and leads again if
// the newer one exits. Every supervisor recovers a generation that has pods but no daemon.
package supervisor
