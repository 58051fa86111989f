// Package version names the running build.
package version

import "runtime/debug"

// Release is the name of the first release, whose binaries do not report a version.
const Release = "641886e"

// String returns the module version that the Go toolchain stamped into the binary: a tag, or a
// pseudo-version that ends in the commit. It returns "devel" for a build outside version control.
func String() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "devel"
}
