// Package simnet simulates TCP and unix sockets, for tests in a testing/synctest bubble.
//
//	n := simnet.New(seed)
//	server, client := n.Host("127.0.1.1"), n.Host("127.0.1.2")
//	ln, err := server.Listen("127.0.1.1:9400")
//	conn, err := client.Dial(ctx, "127.0.1.1:9400")
//	heal := n.Block(server.IP(), client.IP())
//
// A connection is an ordered byte stream with random latency and a bounded buffer. It fails after
// five seconds without contact, as the socket options of package wire make a real one do. Faults
// may overlap, and each returns the function that ends it.
package simnet
