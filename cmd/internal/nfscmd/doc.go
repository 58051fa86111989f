// Package nfscmd holds what "cfs nfs" and the NFS gateway inside "cfs server" share: the flags, the
// export syntax, and the gateway's start and shutdown.
//
//	var f nfscmd.Flags
//	f.Add(cmd.Flags(), "")
//	...
//	g, err := f.Start(ctx, nfscmd.Host{Host: host, StateDir: dir})
//	...
//	err = g.Close(ctx)
package nfscmd
