package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
)

// failureEnv makes the test binary act as a service that fails in the given way.
const failureEnv = "TEST_SERVICE_FAILURE"

func runFailingService(failure string) int {
	root := &cobra.Command{Use: "service", RunE: func(cmd *cobra.Command, _ []string) error {
		if err := syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}); err != nil {
			return err
		}
		if failure == "panic" {
			go panic("bug")
		} else if err := syscall.Kill(os.Getpid(), syscall.SIGABRT); err != nil { // as the watchdog does
			return err
		}
		<-cmd.Context().Done()
		return nil
	}}
	root.SetArgs([]string{})
	if failure == "unknown flag" {
		root.SetArgs([]string{"--bad"})
	}
	return Main(root)
}

// unitSetting returns the words that a unit file assigns to a key.
func unitSetting(unit []byte, key string) (words []string) {
	for line := range strings.Lines(string(unit)) {
		if value, ok := strings.CutPrefix(line, key+"="); ok {
			words = append(words, strings.Fields(value)...)
		}
	}
	return words
}

// TestUnitsRestartAfterCrash fails a process in the environment of each packaged unit, and applies
// the unit's restart policy to its exit status.
func TestUnitsRestartAfterCrash(t *testing.T) {
	if failure := os.Getenv(failureEnv); failure != "" {
		os.Exit(runFailingService(failure))
	}
	paths, err := filepath.Glob("../../../packaging/*.service")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no units: %v", err)
	}
	for _, path := range paths {
		unit, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(unitSetting(unit, "LimitCORE"), []string{"1"}) {
			t.Errorf("%s allows core dumps", path)
		}
		if slices.Contains(unitSetting(unit, "Type"), "oneshot") {
			continue // Its timer starts it again.
		}
		for failure, want := range map[string]bool{"panic": true, "SIGABRT": true, "unknown flag": false} {
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
			cmd.Env = append(unitSetting(unit, "Environment"), failureEnv+"="+failure)
			out, err := cmd.CombinedOutput()
			restarts := err != nil && slices.Contains(unitSetting(unit, "Restart"), "on-failure") &&
				!slices.Contains(unitSetting(unit, "RestartPreventExitStatus"), fmt.Sprint(cmd.ProcessState.ExitCode()))
			if restarts != want || !strings.Contains(string(out), failure) {
				t.Errorf("%s after %s (%v): restarts = %v, want %v\n%.300s", path, failure, err, restarts, want, out)
			}
		}
	}
}
