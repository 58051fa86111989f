// Package bufpool allocates all of a client's buffers for file data.
//
//	b := pool.Get(n)
//	defer b.Free()
//
// The buffers lie outside the Go heap, where the garbage collector would keep as much memory again
// in reserve. They are cut from huge pages while the kernel supplies those quickly. Either
// way, a burst takes one system call for 2 MiB instead of 512 page faults.
//
// A buffer takes the lowest addresses that are free, whatever their last use was. So the resident
// memory stays close to the most that was in use at one time. [Pool.Trim] returns what is idle.
//
// The pool has no limit of its own, and never waits. Each of its users bounds what it holds.
package bufpool
