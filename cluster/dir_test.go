package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestLoadRefusesAnotherUsersState(t *testing.T) {
	for _, name := range []string{StateFile, filepath.Join(conduitName, conduitStateFile)} {
		c := emptyCluster(t, t.TempDir())
		path := filepath.Join(c.Dir(), name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := writeJSON(path, c.st); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(path, 54321, -1); err != nil {
			t.Skipf("needs root: %v", err)
		}
		_, err := LoadSites(c.Dir(), nil)
		if cfs.KindOf(err) != cfs.Permission || !strings.Contains(err.Error(), "uid 54321") {
			t.Errorf("%s: got %v, want an error that names the owner", name, err)
		}
	}
}

func TestDestroyKeepsSymlinkToDir(t *testing.T) {
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(t.TempDir(), link); err != nil {
		t.Fatal(err)
	}
	conduit := &Conduit{dir: filepath.Join(link, conduitName), spawn: newSpawner()}
	s := &Sites{A: emptyCluster(t, link), Conduit: conduit}
	if err := s.Destroy(); err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(link); err != nil || len(entries) != 0 {
		t.Errorf("got %v, %v; want an empty directory", entries, err)
	}
}

func TestStartRefusesCommaInDir(t *testing.T) {
	_, err := Start(t.Context(), Spec{Dir: filepath.Join(t.TempDir(), "a,b"), Binary: "false"})
	if cfs.KindOf(err) != cfs.Usage {
		t.Errorf("got %v, want a usage error", err)
	}
}

func TestGatewaysKeepExistingFiles(t *testing.T) {
	for _, name := range []string{"gateway-g", "gateway-g.log", "gateway-g.sock", "smbd-g", "smbd-g.log"} {
		t.Run(name, func(t *testing.T) {
			c := emptyCluster(t, t.TempDir())
			path := filepath.Join(c.Dir(), name)
			err := os.WriteFile(path, []byte("mine"), 0o600)
			if err != nil {
				t.Fatal(err)
			}
			if strings.HasPrefix(name, "smbd") {
				_, err = c.StartSMB(t.Context(), "g", SMBSpec{})
			} else {
				_, err = c.StartMgmt(t.Context(), "g", "")
			}
			if cfs.KindOf(err) != cfs.Exists || !strings.Contains(err.Error(), path) {
				t.Errorf("got %v, want an error that names the file", err)
			}
			if err := c.Destroy(); err != nil {
				t.Error(err)
			}
			if text, err := os.ReadFile(path); string(text) != "mine" {
				t.Errorf("after Destroy, the file has %q (%v)", text, err)
			}
		})
	}
}
