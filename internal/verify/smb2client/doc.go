// Package smb2client is a small SMB 3.0.2 client for tests and benchmarks. It authenticates with
// NTLMv2, and caches nothing. It neither signs nor encrypts, so use it only on loopback.
//
//	c, err := smb2client.Dial(ctx, "127.0.0.1:445", "share", "user", "password")
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	f, err := c.Open(ctx, "dir/name", smb2client.Existing)
//	...
//	n, err := f.ReadAt(ctx, buf, 0)
//
// A Client is safe for concurrent use, and its requests share one connection. Cancelling the
// context of a request closes that connection. An error from the server is a [Status].
//
// The message layouts are those of [MS-SMB2], [MS-FSCC] and [MS-NLMP].
package smb2client
