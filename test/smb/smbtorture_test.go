package smb

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var smbTorture = flag.Bool("smb.torture", false, "run TestSMBTorture, which needs Samba's smbtorture")

// tortureGroups are the suites below "smb2." that TestSMBTorture runs.
var tortureGroups = []string{"create", "read", "rw", "dir", "rename", "lock", "getinfo", "setinfo", "streams", "ioctl"}

// TestSMBTorture runs Samba's protocol tests on a mount with the module, and on a local directory
// without it. Samba fails some of them on any file system, so the local results are the reference.
func TestSMBTorture(t *testing.T) {
	if !*smbTorture {
		t.Skip(`needs smbtorture: run "make smbtorture"`)
	}
	c := harness.Start(t, nil)
	m, err := c.Mount(t.Context(), "a")
	must(t, err)
	localDir := harness.TempDir(t)
	must(t, errors.Join(os.Chmod(m.Point, 0o777), os.Chmod(localDir, 0o777)))
	s := startSMB(t, c, "torture", cluster.SMBSpec{
		Users:   []string{smbOtherUser},                  // Root would bypass the access checks.
		Options: []string{"smbd:FSCTL_SMBTORTURE = yes"}, // Some tests need smbd's test hooks.
		Shares: []cluster.SMBShare{
			{Name: "mount", Path: m.Point},
			{Name: "local", Path: localDir, WithoutModule: true},
		},
	})
	listed := harness.Output(t, harness.UnpackedProgram(t, "smbtorture"), "--configfile", s.ConfigPath(), "--list")
	for _, group := range tortureGroups {
		t.Run(group, func(t *testing.T) {
			tests := strings.Count(listed, "\nsmb2."+group+".")
			local := runTorture(t, shareOf(s, "local").as(smbOtherUser), group, tests)
			ours := runTorture(t, shareOf(s, "mount").as(smbOtherUser), group, tests)
			for _, name := range slices.Sorted(maps.Keys(local)) {
				if got, want := ours[name], local[name]; !got.asGoodAs(want) {
					t.Errorf("%s\non the mount: %v\nlocally: %v", name, got, want)
				} else if got.outcome == "failure" {
					t.Logf("%s fails on both: %s", name, got.reason)
				}
			}
			if group == "ioctl" {
				checkCloneResults(t, ours)
			}
		})
	}
}

// tortureResult is the result of one test of smbtorture.
type tortureResult struct {
	outcome string // success, failure, error or skip
	reason  string
}

var (
	// subunitResult matches an outcome, a test's name and an optional reason.
	subunitResult = regexp.MustCompile(`(?m)^(success|failure|error|skip): (.+?)(?: \[\n((?s:.*?))\n?\])?$`)
	// torturePlace matches the source position of the check that ended a test.
	torturePlace = regexp.MustCompile(`\w+\.c:\d+`)
)

// asGoodAs reports whether a test passed, or ended at the same check as in the reference run. If
// only the outcomes were compared, a test that fails late in both could hide an earlier fault.
func (r tortureResult) asGoodAs(reference tortureResult) bool {
	place := func(r tortureResult) string { return cmp.Or(torturePlace.FindString(r.reason), r.reason) }
	return r.outcome == "success" || r.outcome == reference.outcome && place(r) == place(reference)
}

// runTorture runs a group that has a given number of tests, and returns the results by name.
func runTorture(t *testing.T, share smbShare, group string, tests int) map[string]tortureResult {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	s := share.server
	cmd := exec.CommandContext(ctx, harness.UnpackedProgram(t, "smbtorture"), "//127.0.0.1/"+share.name, "--smb-ports", s.Port(),
		"--configfile", s.ConfigPath(), "--use-kerberos=off", "--user", share.user+"%"+s.Password,
		"--basedir", t.TempDir(), "--format=subunit", "--seed=1", "--target=samba3",
		"--option=torture:timelimit=1", "smb2."+group)
	began := time.Now()
	out, err := cmd.CombinedOutput()
	// The exit status is 1 if a test has failed.
	if exit, ok := err.(*exec.ExitError); err != nil && (!ok || exit.ExitCode() != 1) {
		t.Fatalf("smbtorture on %s: %v\n%s", share.name, err, out)
	}
	results, counts := map[string]tortureResult{}, map[string]int{}
	for _, match := range subunitResult.FindAllStringSubmatch(string(out), -1) {
		results[match[2]] = tortureResult{match[1], strings.TrimSpace(match[3])}
		counts[match[1]]++
	}
	t.Logf("%s: %v in %.1f s", share.name, counts, time.Since(began).Seconds())
	// The only test of setinfo fails on every Samba share, because it sets a file's change time.
	if len(results) != tests || tests == 0 || counts["success"] == 0 && tests > 1 {
		t.Fatalf("smbtorture on %s: incomplete run of %d tests:\n%s", share.name, tests, out)
	}
	return results
}

// checkCloneResults requires that the block cloning tests pass, which a local directory may skip.
// Those with compressed files do not apply, because the share has no compression.
func checkCloneResults(t *testing.T, results map[string]tortureResult) {
	found := 0
	for name, r := range results {
		if strings.HasPrefix(name, "dup_extents_") && !strings.Contains(name, "compressed") {
			if found++; r.outcome != "success" {
				t.Errorf("%s must pass on the mount: %v", name, r)
			}
		}
	}
	if found == 0 {
		t.Error("smbtorture ran no dup_extents tests")
	}
}
