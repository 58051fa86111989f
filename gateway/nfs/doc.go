// Package nfs is a gateway that serves a ClaudeFS cluster to NFS clients.
//
//	key, err := c.GatewayKey(ctx, "nfs")
//	if err != nil {
//		return err
//	}
//	exports := []nfs.Export{{Path: "/data", Secure: true}}
//	s, err := nfs.Start(ctx, nfs.Config{Client: c, Key: key, Exports: exports})
//	if err != nil {
//		return err
//	}
//	defer s.Close(ctx)
//
// All protocols share one TCP port. Every namespace and attribute change is committed before its
// reply. File handles are authenticated with the key, and are valid on every gateway that has the
// same key and export.
//
// The gateway trusts the user IDs that a client machine sends, so an export must admit only trusted
// machines. The manual is docs/use/nfs.md.
package nfs
