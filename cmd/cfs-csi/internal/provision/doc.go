// Package provision creates and deletes the volumes and snapshots of the CSI controller.
//
//	p, err := provision.Open(ctx, clientConfig, map[string]string{"fast": "/k8s/fast"})
//	size, err := p.Create(ctx, provision.Request{Volume: id, Bytes: 1 << 30})
//
// All durable state is in the directory of a class:
//
//	NAME                   a complete volume, with its record in an extended attribute
//	NAME/data              the directory that pods see
//	.csi-new/NAME@RANDOM   a volume that is being built
//	.csi-trash/NAME@RANDOM a deleted volume, until it is purged and has no snapshots
//
// A volume moves between these places by rename, so a crash never exposes a partial one. The
// collector removes what no build in this process owns. If it runs beside another controller, it
// can fail that controller's builds, but cannot damage a complete volume.
//
// Nodes can write to a class, so the package never follows a symbolic link.
package provision
