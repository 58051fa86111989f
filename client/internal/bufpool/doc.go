// Package bufpool allocates all of a client's buffers for file data.
//
//	b := pool.Get(n)
//	defer b.Free()
//
// The buffers lie outside the Go heap, where the garbage collector would keep as much memory again
// in reserve. They are cut from huge pages if the kernel has any, so that a burst takes one page
// fault for 2 MiB, and not 512.
//
// A buffer takes the lowest addresses that are free, whatever their last use was. So the resident
// memory stays close to the most that was in use at one time. [Pool.Trim] returns what is idle.
//
// The pool has no limit of its own, and never waits. Each of its users bounds what it holds.
package bufpool
