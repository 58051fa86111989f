package mount

import (
	"fmt"
	"os"
	"testing"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var must = posixcheck.Must

func TestMain(m *testing.M) {
	if path := os.Getenv(lockerEnv); path != "" {
		if err := runLocker(path); err != nil {
			fmt.Fprintln(os.Stderr, "locker:", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	if job := os.Getenv(victimEnv); job != "" {
		fmt.Fprintln(os.Stderr, "victim:", runVictim(job, os.Args[1]))
		os.Exit(1)
	}
	harness.Main(m)
}
