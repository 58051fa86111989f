// Package mountctl defines the requests with which the Samba module asks a mount's daemon for
// information that POSIX calls do not provide. docs/dev/format/mountctl.md specifies them.
//
// The daemon uses the encoders. Go programs make a request on an open directory:
//
//	info, err := mountctl.ReadInfo(dir)
package mountctl
