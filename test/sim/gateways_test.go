package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/ctxtime"
	"github.com/claudefs/claudefs/internal/sim/simnet"
)

// errRetryLater is a gateway's transient error. The request may still take effect.
var errRetryLater = errors.New("the gateway asks for a retry")

// objectStore replaces and reads the files of one directory through some protocol.
type objectStore interface {
	// put is atomic, and its data survives the loss of a gateway.
	put(ctx context.Context, name string, data []byte, rng *rand.Rand) error
	get(ctx context.Context, name string) ([]byte, error)
}

// frontEnd is an objectStore and the client that serves it.
type frontEnd struct {
	objectStore
	*mount
}

// gateway is the machine of a gateway, and the link to its user, which no fault affects.
type gateway struct {
	*mount
	listener net.Listener
	user     *simnet.Host
}

const gatewayAddr = "127.0.0.1:2000"

func (s *site) newGateway() gateway {
	h, err := s.Enrol(within(callTimeout), cfs.RoleGateway)
	s.must(err)
	g := gateway{mount: s.connect(h.NewClient, client.Config{NoExclusiveLeases: true}), user: simnet.New(s.Seed).Host("127.0.0.1")}
	g.listener, err = g.user.Listen(gatewayAddr)
	s.must(err)
	return g
}

// isDisconnect reports whether a call failed because the gateway closed its connection.
func isDisconnect(err error) bool {
	return slices.ContainsFunc([]error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE}, func(cause error) bool {
		return errors.Is(err, cause)
	})
}

// patientStore repeats what a gateway refuses because it has lost the cluster, as a hard mount and
// an S3 SDK do. Any other request for a retry still needs an allowance.
type patientStore struct {
	objectStore
	gateway *mount
}

func (s patientStore) retry(ctx context.Context, attempt func() error) error {
	const resumeTime = 2 * time.Second // A gateway refuses requests for a moment after its return.
	for {
		start, err := time.Now(), attempt()
		wasAway := s.gateway.client.InContactFor() < time.Since(start)+resumeTime
		if !errors.Is(err, errRetryLater) || !wasAway || s.gateway.crashed.Load() || ctxtime.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

func (s patientStore) put(ctx context.Context, name string, data []byte, rng *rand.Rand) error {
	return s.retry(ctx, func() error { return s.objectStore.put(ctx, name, data, rng) })
}

func (s patientStore) get(ctx context.Context, name string) (data []byte, err error) {
	err = s.retry(ctx, func() (err error) {
		data, err = s.objectStore.get(ctx, name)
		return err
	})
	return data, err
}

// mountStore publishes files by rename.
type mountStore struct {
	m   *mount
	dir cfs.Ino
}

func (s mountStore) put(ctx context.Context, name string, data []byte, rng *rand.Rand) error {
	temp := fmt.Sprint("temp-", rng.Uint64())
	if err := s.m.writeAndClose(ctx, s.dir, temp, data); err != nil {
		return err
	}
	return s.m.Rename(ctx, root, s.dir, temp, s.dir, name, 0)
}

func (s mountStore) get(ctx context.Context, name string) ([]byte, error) {
	return s.m.readFile(ctx, s.dir, name)
}

// document is a file that one front end at a time replaces. A read through any front end must
// return a whole version, and none older than the last one that was acknowledged.
type document struct {
	name     string
	started  uint64
	promised atomic.Uint64
	inDoubt  sync.Map // versions whose put failed, and may take effect at any time
}

// documentVersion returns the content of a version, which begins with its number.
func documentVersion(v uint64) []byte {
	return append(binary.LittleEndian.AppendUint64(nil, v), content(v, 0, anySize(rand.New(rand.NewPCG(v, 0))))...)
}

func (d *document) replace(ctx context.Context, via frontEnd, rng *rand.Rand) bool {
	d.started++
	err := via.put(ctx, d.name, documentVersion(d.started), rng)
	if via.site.note(via.mount, err, "put version %d of %s", d.started, d.name); err != nil {
		d.inDoubt.Store(d.started, true)
		return false
	}
	d.promised.Store(d.started)
	return true
}

func (d *document) check(ctx context.Context, via frontEnd) bool {
	oldest := d.promised.Load()
	data, err := via.get(ctx, d.name)
	if via.site.note(via.mount, err, "get %s", d.name); err != nil {
		return false
	}
	var v uint64
	if len(data) >= 8 {
		v = binary.LittleEndian.Uint64(data)
	}
	if _, late := d.inDoubt.Load(v); v < oldest && !late || !bytes.Equal(data, documentVersion(v)) {
		via.site.violated("%s read %d bytes of version %d of %s, want all of %d or later", via.name, len(data), v, d.name, oldest)
	}
	return true
}

// startGateways shares a document in a top-level directory among mounts and two gateways. If
// clients crash, so does one gateway, right after it has acknowledged a put.
func startGateways(ctx context.Context, r *run, dirName string, serve func(gateway) objectStore) func(*mount) {
	s := r.sites[0]
	dir := s.steady[0].mkdir(cfs.RootIno, dirName)
	mounted := func(m *mount) frontEnd { return frontEnd{mountStore{m, dir}, m} }
	var gateways [2]frontEnd
	for i := range gateways {
		g := s.newGateway()
		gateways[i] = frontEnd{auditedStore{patientStore{serve(g), g.mount}, s.audit, dir}, g.mount}
	}
	anyFrontEnd := func(rng *rand.Rand) frontEnd {
		if via := pick(rng, gateways[0], gateways[1], mounted(pick(rng, s.steady...))); !via.crashed.Load() {
			return via
		}
		return gateways[0]
	}
	d := &document{name: dirName + "-document"}
	d.replace(within(callTimeout), gateways[0], r.rng)
	r.repeat(ctx, time.Second, func(ctx context.Context, rng *rand.Rand) {
		writer := anyFrontEnd(rng)
		replaced := d.replace(ctx, writer, rng)
		if writer == gateways[1] && r.has("client crash") && rng.IntN(8) == 0 {
			writer.crash(writer.machine.Kill)
		}
		if reader := anyFrontEnd(rng); d.check(ctx, reader) && replaced && writer == gateways[0] && reader != writer {
			r.world.Log.Info(crossedGateway)
		}
	})
	r.repeat(ctx, time.Second, func(ctx context.Context, rng *rand.Rand) { d.check(ctx, anyFrontEnd(rng)) })
	return func(m *mount) {
		if !d.check(within(settleTimeout), mounted(m)) {
			r.violated("%s cannot read %s", m.name, d.name)
		}
	}
}
