package synchook

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
)

func TestImagePassesFsck(t *testing.T) {
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	testkit.NeedPrograms(t, "e2fsck")
	path := filepath.Join(t.TempDir(), "image")
	if err := os.WriteFile(path, newImage(), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("e2fsck", "-fn", path).CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
