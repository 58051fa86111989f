package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSupervisedMountUsesItsLogFile(t *testing.T) {
	f := mountFlags{logFile: filepath.Join(t.TempDir(), "log"), logLevel: "info", readyFD: readyFD}
	log, closeLog, err := f.openLog(io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	log.Info("started")
	if err := closeLog(); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(f.logFile); err != nil || !strings.Contains(string(text), "started") {
		t.Errorf("the log file has %q: %v", text, err)
	}
	if info, err := os.Stat(f.logFile); err != nil || info.Mode() != 0o600 {
		t.Errorf("the log file is not private: %v, %v", info, err)
	}
}
