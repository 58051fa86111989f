package suite

import (
	"context"
	"os"
	"path/filepath"

	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
)

// dirStore is a store in a mounted file system.
type dirStore string

func openFUSE(_ context.Context, w *worker) (store, string, error) {
	return dirStore(topology.FUSEMount + w.Dir), "FUSE", requireMount(topology.FUSEMount)
}

func (d dirStore) path(name string) string { return filepath.Join(string(d), name) }

func (d dirStore) create(context.Context) error { return os.Mkdir(string(d), 0o755) }

func (d dirStore) readAll(ctx context.Context) (map[string][]byte, error) { return readEach(ctx, d) }

func (d dirStore) list(context.Context) (names []string, err error) {
	entries, err := os.ReadDir(string(d))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

func (d dirStore) read(_ context.Context, name string) ([]byte, error) {
	return os.ReadFile(d.path(name))
}

func (d dirStore) write(_ context.Context, name string, data []byte) error {
	return posixcheck.WriteFile(d.path(name), data)
}

func (d dirStore) rename(_ context.Context, from, to string) error {
	return os.Rename(d.path(from), d.path(to))
}

func (d dirStore) remove(_ context.Context, name string) error { return os.Remove(d.path(name)) }

func (dirStore) close() {}
