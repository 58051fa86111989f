// Package version names the running build.
package version

import "runtime/debug"

// Current is the version of this source tree. hack/package.sh reads it from this line.
const Current = "0.7.0"

// Release is the name of the first release, whose binaries do not report a version.
const Release = "641886e"

const module = "github.com/claudefs/claudefs"

// String returns Current, followed by the commit if the Go toolchain recorded it.
func String() string {
	info, _ := debug.ReadBuildInfo()
	return Current + commitSuffix(info)
}

// commitSuffix returns "" for a program that imports this module, since the recorded commit is
// that program's own.
func commitSuffix(info *debug.BuildInfo) string {
	if info == nil || info.Main.Path != module {
		return ""
	}
	var commit, dirty string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = "+g" + s.Value[:min(len(s.Value), 7)]
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = ".dirty"
		}
	}
	if commit == "" {
		return ""
	}
	return commit + dirty
}
