package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestEmptyMasterKeyFlagIsRefused(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	server := []string{"server", "--tls=off", "--cluster-id=c", "--listen=127.0.0.1:0", "--metrics-http=off", "--data-dir", dir}
	for _, args := range [][]string{
		append(server, "--master-key-file="),
		append(server, "--master-key-credential="),
		append(server, "--master-key-command="),
		{"demo", "up", "--dir", dir, "--master-key-file="},
	} {
		if code, _, stderr := run(t, "cfs", args...); code != 2 || !strings.Contains(stderr, "the value is empty") {
			t.Errorf("%q: exit status %d: %s", args, code, stderr)
		}
	}
}
