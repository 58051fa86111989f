package wire

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestUnixSocketIsPrivate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	ln, err := Listen(unixPrefix + path)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	// No usual umask gives this mode: each leaves the owner's execute bit.
	if info.Mode() != fs.ModeSocket|0o600 {
		t.Errorf("the socket has mode %v", info.Mode())
	}
}
