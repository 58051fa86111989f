// Package transport is the HTTP server of an S3 gateway. It bounds what a client can consume:
// connections, the time that it may stall, and the size of the bodies that are read into memory.
//
//	s := transport.Serve(listener, tlsConfig, handler, log)
//	defer s.Close(ctx)
package transport
