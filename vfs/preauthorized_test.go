package vfs

import (
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

func TestPreauthorizedSkipsOnlyIOChecks(t *testing.T) {
	inBubble(t, testPreauthorizedSkipsOnlyIOChecks)
}

func testPreauthorizedSkipsOnlyIOChecks(t *testing.T) {
	fs := newFS(t)
	ino, view := mkfile(t, fs, alice, "f", 0o600), fs.Preauthorized()
	if verifier := writeAt(t, view, bob, ino, "data", 0); verifier != value(fs.Commit(t.Context(), ino)) {
		t.Error("the view has a verifier of its own")
	}
	wantContent(t, fs, ino, "data")
	wantKind(t, fs.Truncate(t.Context(), bob, ino, 0), cfs.Access)
	wantKind(t, errOf(view.SetAttr(t.Context(), bob, ino, cfs.SetMode, cfs.Attr{})), cfs.Permission)

	readOnly := export(t, fs.c, Export{ReadOnly: true}).Preauthorized()
	wantKind(t, readOnly.Truncate(t.Context(), bob, ino, 0), cfs.ReadOnly)
}
