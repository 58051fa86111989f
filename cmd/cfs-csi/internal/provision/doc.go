// Package provision creates and deletes the volumes and snapshots of the CSI controller.
//
//	p, err := provision.Open(ctx, clientConfig, map[string]string{"fast": "/k8s/fast"})
//	size, err := p.Create(ctx, provision.Request{Volume: id, Bytes: 1 << 30})
//
// All durable state is in the directory of a class:
//
//	NAME                a complete volume, with its record in an extended attribute; mode 0700
//	NAME/data           the directory that pods see
//	.csi-new/NAME@TAG   a volume that is being built
//	.csi-trash/NAME@TAG a deleted volume, until it is purged and has no snapshots
//
// A volume moves between these places by rename, so a crash never exposes a partial one. TAG is
// SITE-CONTROLLER-RANDOM, and identifies who put the volume there.
//
// A paired site collects only its own entries: the other site may have completed a build that looks
// unfinished here, and the later of two renames would win. A build of this site is abandoned if its
// controller has dropped it, or no longer holds its lock on the root directory. If that controller
// was only cut off, its rename then fails, so a complete volume is never damaged.
//
// Nodes can write to a class, so the package never follows a symbolic link.
package provision
