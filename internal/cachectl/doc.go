// Package cachectl defines the ioctl(2) requests with which "cfs cache" controls a mount's cache
// directory.
//
// A request is made on a descriptor that is open read-only, so the kernel has already checked that
// the caller may read the file. Each request returns the file's state after the request:
//
//	reply, err := cachectl.Do(file, cachectl.Status)
//
// On a directory, every request only returns the state of the cache as a whole.
package cachectl
