// Package nfsclient is a user-space client of NFSv3, MOUNT and NLM, for tests and benchmarks. It
// works with any server, caches nothing and never retransmits by itself.
//
//	c, err := nfsclient.Dial(ctx, "127.0.0.1:2049")
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	root, err := c.Mount(ctx, "/data")
//	...
//	file, attr, err := c.Lookup(ctx, root, "name")
//	n, eof, err := c.Read(ctx, file, buf, 0)
//
// A Client is safe for concurrent use, and its calls share one connection. If a server has MOUNT or
// NLM on another port, dial that port with a second Client. An NFS error is a [Status].
//
// The package shares no RPC or protocol code with the gateway, so that each checks the other.
package nfsclient
