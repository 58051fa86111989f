package export

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"path"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/vfs"
)

// Missing directories are looked up at retryInterval, for at most retryTimeout.
const retryInterval, retryTimeout = time.Second, 10 * time.Second

// Registry holds the current Table. It adds the export of a missing directory once that exists.
type Registry struct {
	client  *client.Client
	log     *slog.Logger
	current atomic.Pointer[Table]
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu      sync.Mutex // serializes the changes of current
	configs []Config
	closed  bool
}

// Open resolves the exports' paths, at least one of which must exist. key authenticates file
// handles. The caller closes the registry before the client.
func Open(ctx context.Context, c *client.Client, key []byte, configs []Config, log *slog.Logger) (*Registry, error) {
	if len(key) < minKeyBytes {
		return nil, cfs.Errorf("export", cfs.Usage, "the file handle key has %d bytes, want at least %d", len(key), minKeyBytes)
	}
	configs, err := normalize(configs)
	if err != nil {
		return nil, err
	}
	r := &Registry{client: c, log: log, configs: configs}
	r.current.Store(&Table{signer: newSigner(key), groups: newGroupCache(systemGroups)})
	t, err := r.build(ctx, configs, true)
	if err != nil {
		return nil, err
	}
	if len(t.exports) == 0 && len(configs) > 0 {
		return nil, t.missing[configs[0].Path]
	}
	r.publish(ctx, t)
	ctx, r.cancel = context.WithCancel(context.Background())
	r.wg.Go(func() {
		for ctxtime.Sleep(ctx, retryInterval) == nil {
			r.retryMissing(ctx)
		}
	})
	return r, nil
}

// normalize returns a deep copy of configs with clean paths.
func normalize(configs []Config) (clean []Config, _ error) {
	for _, cfg := range configs {
		if !path.IsAbs(cfg.Path) {
			return nil, cfs.Errorf("export", cfs.Usage, "invalid path %q: must start with /", cfg.Path)
		}
		cfg.Path, cfg.Clients = path.Clean(cfg.Path), slices.Clone(cfg.Clients)
		clean = append(clean, cfg)
	}
	return clean, nil
}

// Table returns the current exports.
func (r *Registry) Table() *Table { return r.current.Load() }

// Set replaces the exports, and resolves all paths again. It changes nothing if it fails.
func (r *Registry) Set(ctx context.Context, configs []Config) error {
	configs, err := normalize(configs)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return cfs.Errorf("export", cfs.Closed, "the gateway is closed")
	}
	t, err := r.build(ctx, configs, true)
	if err == nil {
		r.configs = configs
		r.publish(ctx, t)
	}
	return err
}

// retryMissing leaves the other exports alone, and follows no symbolic link. Otherwise a user who
// may write to an export's parent directory could redirect the export at any time.
func (r *Registry) retryMissing(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Table().Missing() == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	if t, err := r.build(ctx, r.configs, false); err != nil {
		r.log.Debug("cannot look up the missing NFS exports", "err", err)
	} else if !maps.EqualFunc(t.missing, r.Table().missing, sameKind) {
		r.publish(ctx, t)
	}
}

func sameKind(a, b error) bool { return cfs.KindOf(a) == cfs.KindOf(b) }

// build returns the successor of the current table.
func (r *Registry) build(ctx context.Context, configs []Config, resolveAll bool) (*Table, error) {
	old := r.Table()
	t := &Table{signer: old.signer, groups: old.groups, missing: map[string]error{}}
	for _, cfg := range configs {
		if t.missing[cfg.Path] != nil { // A later entry must not apply without the earlier ones.
			continue
		}
		switch fs, err := r.openFS(ctx, cfg.vfsExport(), t, resolveAll); cfs.KindOf(err) {
		case cfs.KindOK:
			t.add(cfg, fs)
		case cfs.NotFound, cfs.NotDir, cfs.Loop:
			t.missing[cfg.Path] = err
		default:
			return nil, errors.Join(err, t.closeExcept(ctx, old))
		}
	}
	return t, nil
}

// openFS returns the FS for an export of the next table. If the directory and the options are
// unchanged, it returns the current one, which keeps its open files and write verifier.
func (r *Registry) openFS(ctx context.Context, want vfs.Export, next *Table, resolve bool) (*vfs.FS, error) {
	if fs := next.findFS(want); fs != nil {
		return fs, nil
	}
	old := r.Table().findFS(want)
	switch {
	case resolve:
	case old != nil:
		return old, nil
	default:
		return r.openWithoutSymlinks(ctx, want)
	}
	fs, err := vfs.New(ctx, r.client, want)
	if err == nil && old != nil && fs.Root() == old.Root() {
		return old, fs.Close(ctx)
	}
	return fs, err
}

// openWithoutSymlinks is like vfs.New, but returns cfs.Loop if the path has a symbolic link.
func (r *Registry) openWithoutSymlinks(ctx context.Context, want vfs.Export) (*vfs.FS, error) {
	whole, err := vfs.New(ctx, r.client, vfs.Export{Squash: vfs.SquashNone})
	if err != nil {
		return nil, err
	}
	defer whole.Close(ctx) // It has no open files.
	dir, err := whole.Resolve(ctx, cfs.Cred{}, want.Path, vfs.NoSymlinks)
	if errors.Is(err, cfs.Loop) {
		return nil, cfs.Errorf("export", cfs.Loop, "the path has a symbolic link: check its target, then reload or restart")
	} else if err != nil {
		return nil, err
	}
	fs, err := vfs.New(ctx, r.client, want)
	if err == nil && fs.Root() != dir.Ino {
		return nil, errors.Join(cfs.Errorf("export", cfs.Conflict, "%s has just been replaced", want.Path), fs.Close(ctx))
	}
	return fs, err
}

// publish makes t current. I/O that is in flight on a retired FS fails with cfs.Closed, so the
// client repeats it.
func (r *Registry) publish(ctx context.Context, t *Table) {
	old := r.current.Swap(t)
	for dir, err := range t.missing {
		r.log.Warn("an NFS export is unavailable because its directory is missing", "path", dir, "err", err)
	}
	for dir := range old.missing {
		if slices.ContainsFunc(t.exports, func(e *Export) bool { return e.Path == dir }) {
			r.log.Info("an NFS export is now available", "path", dir)
		}
	}
	if err := old.closeExcept(ctx, t); err != nil {
		r.log.Warn("cannot commit the buffered writes of a changed NFS export", "err", err)
	}
}

// Close commits buffered writes.
func (r *Registry) Close(ctx context.Context) error {
	r.cancel()
	r.wg.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	return r.Table().closeExcept(ctx, new(Table))
}

// findFS returns the FS that the exports with the given path and options share, or nil.
func (t *Table) findFS(want vfs.Export) *vfs.FS {
	for _, e := range t.exports {
		if e.Path == want.Path && reflect.DeepEqual(e.vfsExport(), want) {
			return e.FS
		}
	}
	return nil
}

// closeExcept closes each FS of t that the other table does not use.
func (t *Table) closeExcept(ctx context.Context, other *Table) (err error) {
	skip := map[*vfs.FS]bool{}
	for _, e := range other.exports {
		skip[e.FS] = true
	}
	for _, e := range t.exports {
		if !skip[e.FS] {
			skip[e.FS], err = true, errors.Join(err, e.FS.Close(ctx))
		}
	}
	return err
}
