// Package driver implements the gRPC services of the Container Storage Interface.
//
//	err := driver.ServeController(ctx, "/csi/csi.sock", provisioner, registry, log)
//	err := driver.ServeNode(ctx, driver.NodeConfig{...})
//
// The controller validates requests for package provision. The node plugin bind-mounts a volume
// out of the current generation of its class, and keeps no durable state other than the mount
// table. Handlers return errors of package cfs, which the server converts to gRPC codes.
package driver
