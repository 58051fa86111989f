// Package version names the running build.
package version

import "runtime/debug"

// Current is the version of this source tree. hack/package.sh reads it from this line.
const Current = "0.3.0"

// Release is the name of the first release, whose binaries do not report a version.
const Release = "641886e"

// String returns Current, followed by the commit if the Go toolchain recorded it.
func String() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return Current + "+g" + s.Value[:min(len(s.Value), 7)]
			}
		}
	}
	return Current
}
