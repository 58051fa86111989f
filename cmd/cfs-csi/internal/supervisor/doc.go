// Package supervisor keeps a daemon running for one mount point, as a container's main process.
//
//	err := supervisor.Run(ctx, supervisor.Config{Program: "cfs", Point: point, Args: flags, ...})
//
// During an upgrade, two pods supervise the same mount. The newer one takes it over. The older one
// then stands by, and recovers the mount only if it loses its daemon.
package supervisor
