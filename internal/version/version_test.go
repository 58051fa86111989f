package version

import (
	"runtime/debug"
	"testing"
)

func TestCommitSuffix(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "0123456789abcdef"}
	modified := debug.BuildSetting{Key: "vcs.modified", Value: "true"}
	self, _ := debug.ReadBuildInfo()
	for name, tc := range map[string]struct {
		main     debug.Module
		settings []debug.BuildSetting
		want     string
	}{
		"archive":         {self.Main, nil, ""},
		"clone":           {self.Main, []debug.BuildSetting{commit, {Key: modified.Key, Value: "false"}}, "+g0123456"},
		"edited clone":    {self.Main, []debug.BuildSetting{commit, modified}, "+g0123456.dirty"},
		"no commit yet":   {self.Main, []debug.BuildSetting{modified}, ""},
		"user of the SDK": {debug.Module{Path: "example.com/trainer"}, []debug.BuildSetting{commit}, ""},
	} {
		if got := commitSuffix(&debug.BuildInfo{Main: tc.main, Settings: tc.settings}); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
