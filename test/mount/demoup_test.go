package mount

import (
	"bytes"
	"context"
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/sdk"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// This test never skips, so "make test" runs real servers even without root, FUSE and io_uring.
func TestDemoUpOnAnyMachine(t *testing.T) {
	testkit.Smoke(t)
	env := harness.DemoUp(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	dial := func() *sdk.Client {
		c, err := sdk.Dial(ctx, sdk.Config{Servers: []string{env["CFS_SERVER"]}, IdentityDir: env["CFS_IDENTITY_DIR"]})
		must(t, err)
		return c
	}
	want := posixcheck.Content(1, 3<<20)
	writer := dial()
	must(t, errors.Join(writer.WriteFile(ctx, "/file", want, 0o644), writer.Close(ctx)))

	got, err := os.ReadFile(env["CFS_MOUNT"] + "/file")
	if errors.Is(err, syscall.ENOTDIR) {
		t.Log("the cluster has no mount: reading through the SDK")
		reader := dial()
		got, err = reader.ReadFile(ctx, "/file")
		must(t, reader.Close(ctx))
	}
	must(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("the %d bytes read differ from the %d written", len(got), len(want))
	}
}
