package nlm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/gateway/nfs/internal/records"
	"github.com/claudefs/claudefs/internal/durable"
)

// monitorRecords is what a monitor needs after a restart.
type monitorRecords struct {
	state uint32
	peers []peer
}

// monitorStore keeps the records of a monitor. Its calls do not overlap, and load comes first.
type monitorStore interface {
	load() (monitorRecords, error)
	save(context.Context, monitorRecords) error
}

func newMonitorStore(cfg *Config) monitorStore {
	switch {
	case cfg.Records != nil:
		return serviceStore{cfg.Records}
	case cfg.StateDir != "":
		return &dirStore{dir: filepath.Join(cfg.StateDir, "nsm"), peers: map[peer]bool{}}
	}
	return noStore{}
}

// noStore keeps nothing.
type noStore struct{}

func (noStore) load() (monitorRecords, error)              { return monitorRecords{}, nil }
func (noStore) save(context.Context, monitorRecords) error { return nil }

// dirStore keeps an empty file for each peer, and the state in stateFile.
type dirStore struct {
	dir   string
	state uint32
	peers map[peer]bool
}

const stateFile = "state"

func (d *dirStore) load() (r monitorRecords, _ error) {
	if err := errors.Join(os.MkdirAll(d.dir, 0o700), durable.SyncDir(filepath.Dir(d.dir))); err != nil {
		return r, err
	}
	text, err := os.ReadFile(filepath.Join(d.dir, stateFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	r.state = parseState(strings.TrimSpace(string(text)))
	entries, err := os.ReadDir(d.dir)
	for _, e := range entries {
		if p, ok := parsePeer(e.Name()); ok {
			d.peers[p], r.peers = true, append(r.peers, p)
		}
	}
	return r, err
}

// parseState returns 0 for a damaged record.
func parseState(text string) uint32 {
	state, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0
	}
	return uint32(state)
}

func (d *dirStore) save(_ context.Context, r monitorRecords) (err error) {
	if r.state != d.state {
		if err := durable.Replace(filepath.Join(d.dir, stateFile), fmt.Appendln(nil, r.state)); err != nil {
			return err
		}
		d.state = r.state
	}
	wanted := make(map[peer]bool, len(r.peers))
	for _, p := range r.peers {
		if !d.peers[p] {
			if err := durable.Replace(filepath.Join(d.dir, p.String()), nil); err != nil {
				return err
			}
		}
		d.peers[p], wanted[p] = true, true
	}
	for p := range d.peers {
		if !wanted[p] {
			delete(d.peers, p)
			err = errors.Join(err, os.Remove(filepath.Join(d.dir, p.String())))
		}
	}
	return err
}

// serviceStore keeps a record for each peer in the cluster, and one for the state.
type serviceStore struct{ set *records.Set }

const statePrefix = "state="

func (s serviceStore) load() (r monitorRecords, _ error) {
	for _, record := range s.set.Initial() {
		if text, ok := strings.CutPrefix(record, statePrefix); ok {
			r.state = max(r.state, parseState(text)) // An interrupted change leaves two.
		} else if p, ok := parsePeer(record); ok {
			r.peers = append(r.peers, p)
		}
	}
	return r, nil
}

func (s serviceStore) save(ctx context.Context, r monitorRecords) error {
	all := []string{fmt.Sprint(statePrefix, r.state)}
	for _, p := range r.peers {
		all = append(all, p.String())
	}
	return s.set.Replace(ctx, all)
}
