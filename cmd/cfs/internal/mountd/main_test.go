package mountd

import (
	"testing"

	"github.com/claudefs/claudefs/fuse"
)

// TestMain lets the daemons of these tests start this executable as their helper.
func TestMain(m *testing.M) {
	if !fuse.RunHelper() {
		m.Run()
	}
}
