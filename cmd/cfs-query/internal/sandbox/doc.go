// Package sandbox confines the calling program, so that it can compute on a few inherited files
// and do nothing else.
//
//	func main() {
//		if err := sandbox.Enter(sandbox.Policy{Files: 2, MemoryBytes: 1 << 30}); err != nil {
//			// Refuse to work.
//		}
//		f, err := os.Open(sandbox.Path(0))
//	}
//
// A confined process has no capabilities, and dies with its parent. Landlock limits the files that
// it can open to the inherited ones, the program and its shared libraries. A seccomp filter allows
// only the system calls of computation and file input: it cannot create sockets or processes,
// signal or trace other processes, or change a file's attributes. None of this needs privileges or
// user namespaces. It needs Linux 5.13 on amd64 or arm64. If the kernel lacks Landlock, a process
// of root gets an almost empty mount namespace instead, and any other process gets an error.
package sandbox
