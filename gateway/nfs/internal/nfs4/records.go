package nfs4

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/state"
	"github.com/claudefs/claudefs/gateway/nfs/internal/records"
)

// serverRecords is what a server needs after a restart.
type serverRecords struct {
	// identity is the server's owner and scope. Clients take two addresses with the same identity
	// for one server, and reclaim state only from the identity that granted it.
	identity [16]byte
	clients  []state.Record
}

// recordStore keeps a server's records. Its calls do not overlap, and load comes first.
type recordStore interface {
	// load fills in what is stored. Damaged records count as missing, which only denies reclaims.
	load(*serverRecords) error
	save(context.Context, serverRecords) error
}

// recorder stores the clients that may reclaim state after a restart.
type recorder struct {
	store    recordStore // nil if nothing is stored
	log      *slog.Logger
	identity [16]byte

	version atomic.Uint64 // of the stored records
	saving  chan struct{} // a lock, which guards store and failing
	failing bool
}

// openRecorder loads the records, and stores the identity if that is new.
func openRecorder(ctx context.Context, cfg *Config) (*recorder, []state.Record, error) {
	r := &recorder{log: cfg.Logger, saving: make(chan struct{}, 1)}
	var stored serverRecords
	rand.Read(stored.identity[:])
	var err error
	if cfg.Records != nil {
		r.store = serviceStore{cfg.Records}
	} else if cfg.StateDir != "" {
		r.store = recordFile{cfg.StateDir, cfg.Logger}
	}
	if r.store != nil {
		if err = r.store.load(&stored); err == nil {
			err = r.store.save(ctx, stored)
		}
	}
	if err != nil {
		return nil, nil, cfs.E("open NFSv4 client records", cfs.KindOf(err), err)
	}
	r.identity = stored.identity
	return r, stored.clients, nil
}

// sync stores the table's records if they have changed.
func (r *recorder) sync(ctx context.Context, t *state.Table) error {
	if r.store == nil || t.RecordsVersion() == r.version.Load() {
		return nil
	}
	select {
	case r.saving <- struct{}{}:
	case <-ctx.Done():
		return cfs.ContextError(ctx, "store NFSv4 client records")
	}
	defer func() { <-r.saving }()
	version := t.RecordsVersion()
	if version == r.version.Load() {
		return nil
	}
	err := r.store.save(ctx, serverRecords{r.identity, t.Records()})
	if err == nil {
		r.version.Store(version)
	} else if !r.failing && ctx.Err() == nil {
		r.log.Error("failed to store NFSv4 client records; new clients cannot reclaim their locks after a restart", "err", err)
	}
	r.failing = err != nil
	return err
}

// serviceStore keeps the records in the cluster: one for the identity, and one for each client.
type serviceStore struct{ set *records.Set }

// Each record is one of these words, "=", and an ID in hex.
const (
	identityRecord = "identity"
	clientRecord   = "client"
	denierRecord   = "denier" // a client with state.Record.Denies
)

func (s serviceStore) load(r *serverRecords) error {
	for _, record := range s.set.Initial() {
		kind, text, _ := strings.Cut(record, "=")
		switch id, err := hex.DecodeString(text); {
		case err != nil:
		case kind == identityRecord && len(id) == len(r.identity):
			r.identity = [16]byte(id)
		case (kind == clientRecord || kind == denierRecord) && len(id) == len(state.OwnerID{}):
			// If an interrupted change has left both, the denier comes last, and wins.
			r.clients = append(r.clients, state.Record{Owner: state.OwnerID(id), Denies: kind == denierRecord})
		}
	}
	return nil
}

func (s serviceStore) save(ctx context.Context, r serverRecords) error {
	all := []string{identityRecord + "=" + hex.EncodeToString(r.identity[:])}
	for _, c := range r.clients {
		kind := clientRecord
		if c.Denies {
			kind = denierRecord
		}
		all = append(all, kind+"="+hex.EncodeToString(c.Owner[:]))
	}
	return s.set.Replace(ctx, all)
}
