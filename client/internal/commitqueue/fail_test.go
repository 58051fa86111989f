package commitqueue

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestStepFailsTogetherWithItsShell(t *testing.T) {
	root, alice, bob := cfs.UserOf(0), cfs.UserOf(1001), cfs.UserOf(1002)
	by := func(name string, user, shell cfs.User) *Entry {
		e := change("unlink", name)
		e.User, e.Shell = user, shell
		return e
	}
	var ofShell, ofStep casualties
	ofShell.add(by("a", alice, 0))
	ofStep.add(by("a", root, alice))
	if !ofShell.includes(by("b", root, alice)) || !ofStep.includes(by("b", alice, 0)) {
		t.Error("a change has outlived a loss in its job")
	}
	if ofShell.includes(by("b", root, bob)) || ofStep.includes(by("b", bob, 0)) {
		t.Error("another user's change has failed")
	}
}
