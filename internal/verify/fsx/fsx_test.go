package fsx

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
)

// buffered omits direct I/O and fallocate, which the temporary directory may not support.
var buffered = []Op{
	{(*exerciser).read}, {(*exerciser).write}, {(*exerciser).mapRead}, {(*exerciser).mapWrite},
	{(*exerciser).truncate}, {(*exerciser).append}, CopyRange,
}

func TestRunPassesOnLocalDisk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if n, failure := Run(t.Context(), Config{Paths: []string{path, path}, Seed: 1, Ops: buffered, Count: 200}); n != 200 || failure != nil {
		t.Errorf("%d operations, %v", n, failure)
	}
}

func TestRunDetectsCorruptByte(t *testing.T) {
	corrupt := func(x *exerciser) error {
		err := x.write()
		if err == nil {
			_, err = x.file.WriteAt([]byte{^x.want[0]}, 0)
		}
		return err
	}
	_, failure := Run(t.Context(), Config{Paths: []string{filepath.Join(t.TempDir(), "f")}, Ops: []Op{{corrupt}}, Count: 2})
	if failure == nil || !strings.Contains(failure.Error(), "first difference at 0 ") || len(failure.Last) != 2 {
		t.Errorf("got %+v", failure)
	}
}

func TestRunStopsWithContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if n, failure := Run(ctx, Config{Count: 1}); n != 0 || failure == nil || !errors.Is(failure, context.Canceled) {
		t.Errorf("%d operations, %v", n, failure)
	}
}
