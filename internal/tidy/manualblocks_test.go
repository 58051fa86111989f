package tidy

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

var (
	// shellBlock matches a fenced shell block, or a run of indented lines.
	shellBlock = regexp.MustCompile("(?ms)^```sh\n(.*?)^```|\n\n((?:    [^\n]*\n)+)")
	// cannotFail matches the lines of a block that no later command needs to check.
	cannotFail = regexp.MustCompile(`^(#|export [^&]*$|\w+\(\) \{$|$)`)
	// destructive matches commands that delete, overwrite or stop something.
	destructive = regexp.MustCompile(`(^|[ /])(rm|mv|cp|scp|rsync|fpsync|umount|format|remove|replace|drain|revoke|` +
		`restore|recover|promote|unpair|down|stop|restart|sync|--delete|--overwrite|--force|--yes)( |$)`)
)

// unguardedCommand returns a destructive line of a block that runs even if an earlier line has
// failed, or "". A pasted block has no "set -e", so only an unbroken chain of && stops it.
func unguardedCommand(block string) string {
	chained := true
	for line := range strings.Lines(block) {
		line, _, _ = strings.Cut(strings.TrimSpace(line), " # ")
		line = strings.TrimSpace(line)
		if cannotFail.MatchString(line) {
			continue
		}
		if !chained && destructive.MatchString(line) {
			return line
		}
		chained = chained && (strings.HasSuffix(line, "&&") || strings.HasSuffix(line, "; do"))
	}
	return ""
}

func TestUnguardedCommand(t *testing.T) {
	for block, want := range map[string]string{
		"cd a\nrm b\n":                      "rm b",
		"cd a\nls &&\n  rm b\n":             "rm b",
		"cd a &&  # first\n  rm b\n":        "",
		"# On a\nexport A=1\nrm b\nls\n":    "",
		"cfs admin nodes\nls  # remove a\n": "",
	} {
		if got := unguardedCommand(block); got != want {
			t.Errorf("%q: got %q, want %q", block, got, want)
		}
	}
}

func TestManualBlocksStopAtAFailure(t *testing.T) {
	for name, text := range readPages(t, os.DirFS(root)) {
		// The demo's commands touch only the scratch directory that they name.
		if !strings.HasPrefix(name, "docs/") || name == "docs/start/demo.md" {
			continue
		}
		for _, block := range shellBlock.FindAllStringSubmatch(text, -1) {
			if line := unguardedCommand(block[1] + block[2]); line != "" {
				t.Errorf("%s: %q runs even if an earlier line fails: join the lines with &&, or split the block", name, line)
			}
		}
	}
}
