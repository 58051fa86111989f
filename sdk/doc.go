// Package sdk reads and writes the files of a ClaudeFS cluster from a Go program, without a mount.
// Its API follows package os.
//
//	c, err := sdk.Dial(ctx, sdk.Config{Servers: []string{"storage-1:9400"}, Token: token})
//	if err != nil {
//		return err
//	}
//	defer c.Close(ctx)
//	if err := c.MkdirAll(ctx, "runs/7", 0o755); err != nil {
//		return err
//	}
//	if err := c.WriteFile(ctx, "runs/7/result", data, 0o644); err != nil {
//		return err
//	}
//	matches, err := fs.Glob(c.FS(ctx), "runs/*/result")
//
// # Paths
//
// Paths are separated by slashes and start at [Config.Root], with or without a leading slash.
// Neither ".." nor a symbolic link can lead outside it.
//
// # Errors
//
// Errors are [*fs.PathError] or [*os.LinkError] values. POSIX errors wrap a [syscall.Errno], so
// errors.Is(err, fs.ErrNotExist) and the like work. While the cluster is unavailable, a call blocks
// until its context ends.
//
// # Durability and coherence
//
// By default a namespace change is durable when its call returns, and written data when
// [File.Close] or [File.Sync] returns. See [Config.WriteBehind] for a faster mode. A Client is as
// coherent with other clients as a mount is.
//
// # Permissions
//
// Permissions are checked in the calling process, for [Config.User]. Like root on a mount's
// machine, any program that holds a client certificate can act as any user.
package sdk
