package faults

import (
	"fmt"
	"os"
	"testing"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var must = posixcheck.Must

func TestMain(m *testing.M) {
	if dir := os.Getenv(stressEnv); dir != "" {
		if err := stress(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(1) // A healthy worker runs until it is killed.
	}
	harness.Main(m)
}
