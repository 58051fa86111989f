// Package pageflush makes the kernel write back the dirty pages of a file on a FUSE mount, without
// dropping the clean ones. It can also make the kernel fetch attributes: no notification sets them.
//
//	f := pageflush.New(func() (point, dev string) { return "/mnt/cfs", "0:52" }, log)
//	defer f.Close()
//	f.Prepare()
//	err := f.Flush(node) // The mount must answer the requests of threads that f.Owns.
//
// No FUSE notification does that, so a helper process opens the file by its handle and calls
// fdatasync(2). The daemon cannot: if it were killed during that call, the thread would wait for
// its own reply for ever. The helper is the same executable, whose main function must call
// RunHelper. It needs root, and holds no descriptor of the mount between requests.
package pageflush
