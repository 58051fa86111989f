package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/vfs"
)

// nfsStore is an NFSv3 client without a cache.
type nfsStore struct {
	*nfsclient.Client
	run *run
	dir nfsclient.Handle
}

const nfsBlockBytes = 64 << 10

// nfsGateway is an NFS gateway that exports /nfs. As an objectStore, it connects for each call.
type nfsGateway struct {
	gateway
	server *nfs.Server
	dir    nfsclient.Handle
	run    *run
}

func startNFS(ctx context.Context, r *run) func(*mount) {
	return startGateways(ctx, r, "nfs", func(g gateway) objectStore { return serveNFS(r, g) })
}

func serveNFS(r *run, g gateway) *nfsGateway { return serveNFSService(r, g, nil) }

// serveNFSService starts a gateway. service is one that its client has taken, or nil.
func serveNFSService(r *run, g gateway, service *client.Service) *nfsGateway {
	ctx := within(callTimeout)
	key, err := g.client.GatewayKey(ctx, "nfs")
	r.must(err)
	server, err := nfs.Start(ctx, nfs.Config{
		Client: g.client, Service: service, Key: key, Listener: g.listener, Logger: r.world.Log.With("at", g.name),
		Exports: []nfs.Export{{Path: "/nfs", Squash: vfs.SquashNone}},
	})
	r.must(err)
	r.t.Cleanup(func() { _ = server.Close(within(time.Second)) }) // It may have crashed.
	n := &nfsGateway{gateway: g, server: server, run: r}
	s := n.dial()
	defer s.Close()
	n.dir, err = s.Mount(ctx, "/nfs")
	r.must(err)
	return n
}

// dial returns a new connection, which the caller closes.
func (g *nfsGateway) dial() *nfsStore {
	conn, err := g.user.Dial(within(callTimeout), gatewayAddr)
	g.run.must(err)
	return &nfsStore{nfsclient.New(conn), g.run, g.dir}
}

func (g *nfsGateway) put(ctx context.Context, name string, data []byte, rng *rand.Rand) error {
	s := g.dial()
	defer s.Close()
	return s.put(ctx, name, data, rng)
}

func (g *nfsGateway) get(ctx context.Context, name string) ([]byte, error) {
	s := g.dial()
	defer s.Close()
	return s.get(ctx, name)
}

// nfsError gives an error the kind that a mount would report.
func nfsError(err error) error {
	if isDisconnect(err) {
		return errRetryLater
	}
	for cause, kind := range map[error]error{
		nfsclient.ErrJukebox: errRetryLater, nfsclient.ErrNoSpc: cfs.NoSpace, nfsclient.ErrDQuot: cfs.QuotaExceeded, context.DeadlineExceeded: cfs.Timeout,
	} {
		if errors.Is(err, cause) {
			return kind
		}
	}
	return err
}

func (s *nfsStore) put(ctx context.Context, name string, data []byte, rng *rand.Rand) error {
	temp := fmt.Sprint("temp-", rng.Uint64())
	file, err := s.Create(ctx, s.dir, temp, nfsclient.Mode(0o644), true)
	if err == nil {
		err = s.write(ctx, file.Handle, data, pick(rng, nfsclient.Unstable, nfsclient.Unstable, nfsclient.FileSync))
	}
	if err == nil {
		_, err = s.Rename(ctx, s.dir, temp, s.dir, name)
	}
	return nfsError(err)
}

// write stores data durably. A changed verifier means that unstable writes were lost.
func (s *nfsStore) write(ctx context.Context, file nfsclient.Handle, data []byte, how nfsclient.Stability) error {
	var verifiers []uint64
	for off := 0; off < len(data); {
		w, err := s.Write(ctx, file, data[off:min(len(data), off+nfsBlockBytes)], uint64(off), how)
		if err != nil {
			return err
		}
		if off += w.Count; w.Committed == nfsclient.Unstable {
			verifiers = append(verifiers, w.Verifier)
		}
	}
	if verifiers == nil {
		return nil
	}
	verifier, err := s.Commit(ctx, file)
	if errors.Is(err, nfsclient.ErrNoSpc) || errors.Is(err, nfsclient.ErrDQuot) {
		s.run.violated("COMMIT failed with %q, but its data had been accepted", err)
	}
	if err == nil && len(slices.Compact(append(verifiers, verifier))) > 1 {
		return errRetryLater
	}
	return err
}

func (s *nfsStore) get(ctx context.Context, name string) (data []byte, err error) {
	for range 3 { // NFSv3 has no open, so the handle of a replaced file is stale.
		if data, err = s.read(ctx, name); !errors.Is(err, nfsclient.ErrStale) {
			break
		}
		s.run.allow(staleHandle)
	}
	return data, nfsError(err)
}

func (s *nfsStore) read(ctx context.Context, name string) (data []byte, _ error) {
	file, _, err := s.Lookup(ctx, s.dir, name)
	buf := make([]byte, nfsBlockBytes)
	for n, eof := 0, false; err == nil && !eof; data = append(data, buf[:n]...) {
		n, eof, err = s.Read(ctx, file, buf, uint64(len(data)))
	}
	return data, err
}
