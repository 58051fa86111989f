// Package takeover is the protocol by which a mount's daemon hands the mount to a new process over
// a Unix socket. docs/dev/format/takeover.md specifies it.
//
//	daemon (has a Successor)           new process (has a Daemon)
//	  offer                    ->        Dial
//	                           <-        request
//	  suspends the mount
//	  state, descriptors       ->        resumes the cluster session
//	                           <-        progress ...
//	                           <-        ready
//	  commit                   ->        serves the mount
//
// The commit is the point of no return. Before it, either side may send an error or disappear, and
// the daemon then resumes the mount itself. The new process serves no request without the commit.
//
// Each side refuses a peer with another user ID. Every wait has a deadline.
package takeover
