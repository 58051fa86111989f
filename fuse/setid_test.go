package fuse

import (
	"os"
	"testing"
)

func TestHasFsetidWithoutCredentialsInProc(t *testing.T) {
	for _, k := range []struct {
		name     string
		pid, uid int
		want     bool
	}{
		{"root in another PID namespace", 0, 0, true},
		{"user in another PID namespace", 0, 1234, false},
		{"thread that acts for another user", os.Getpid(), os.Geteuid() + 1, false},
	} {
		if got := (&request{fs: &fileSystem{}, pid: uint32(k.pid)}).hasFsetid(uint32(k.uid)); got != k.want {
			t.Errorf("%s: got %v, want %v", k.name, got, k.want)
		}
		if (&request{fs: &fileSystem{idmap: true}, pid: uint32(k.pid)}).hasFsetid(uint32(k.uid)) {
			t.Errorf("%s has the capability with an ID map", k.name)
		}
	}
}
