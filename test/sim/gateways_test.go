package sim

import (
	"bytes"
	"cmp"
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
	"github.com/claudefs/claudefs/internal/expiry"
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
	return s.gatewayOn(h.NewClient)
}

func (s *site) gatewayOn(start connector) gateway {
	g := gateway{mount: s.connect(start, client.Config{NoExclusiveLeases: true}), user: simnet.New(s.Seed).Host("127.0.0.1")}
	var err error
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
	inDoubt  sync.Map // from a version whose put failed to the time until which it may take effect
	// promisedStart has the time at which the put of each promised version began.
	promisedStart sync.Map
}

// doubtTime is how long the put of a gateway may take effect after its client has given up: a
// change enters the log within expiry.Timeout, and so before any change that starts later. The rest
// is for a request that the gateway had not read yet.
const doubtTime = expiry.Timeout + 5*time.Second

// mayOverwrite reports whether a version whose put failed may have taken effect after a newer one.
func (d *document) mayOverwrite(failed, promised uint64) bool {
	until, ok := d.inDoubt.Load(failed)
	start, _ := d.promisedStart.Load(promised)
	return ok && start.(time.Time).Before(until.(time.Time))
}

// documentVersion returns the content of a version, which begins with its number.
func documentVersion(v uint64) []byte {
	return append(binary.LittleEndian.AppendUint64(nil, v), content(v, 0, anySize(rand.New(rand.NewPCG(v, 0))))...)
}

func (d *document) replace(ctx context.Context, via frontEnd, rng *rand.Rand) bool {
	err := d.tryReplace(ctx, via, rng)
	via.site.note(via.mount, err, "put version %d of %s", d.started, d.name)
	return err == nil
}

// replaceImpatiently gives up at one gateway after a short time, and then puts a newer version at
// another. It returns the front end that has acknowledged a put.
func (d *document) replaceImpatiently(ctx context.Context, first, second frontEnd, rng *rand.Rand) (frontEnd, bool) {
	short, cancel := context.WithTimeout(ctx, time.Duration(1+rng.Int64N(int64(pick(rng, 10*time.Millisecond, 2*time.Second)))))
	defer cancel()
	err := d.tryReplace(short, first, rng)
	if err != nil && short.Err() != nil {
		first.site.world.Log.Info(gaveUpGateway)
		return second, d.replace(ctx, second, rng)
	}
	first.site.note(first.mount, err, "put version %d of %s", d.started, d.name)
	return first, err == nil
}

func (d *document) tryReplace(ctx context.Context, via frontEnd, rng *rand.Rand) error {
	d.started++
	start := time.Now()
	err := via.put(ctx, d.name, documentVersion(d.started), rng)
	switch {
	case err == nil:
		d.promisedStart.Store(d.started, start)
		d.promised.Store(d.started)
	case via.fileSystem == nil && cmp.Or(via.site.Level, cfs.MaxLevel) >= cfs.LevelContainment:
		d.inDoubt.Store(d.started, time.Now().Add(doubtTime))
	default: // The changes of a mount have no deadline, and older leaders enforce none.
		d.inDoubt.Store(d.started, time.Now().Add(24*time.Hour))
	}
	return err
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
	if v < oldest && !d.mayOverwrite(v, oldest) || !bytes.Equal(data, documentVersion(v)) {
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
		writer, replaced := anyFrontEnd(rng), false
		if writer == gateways[1] && rng.IntN(2) == 0 {
			writer, replaced = d.replaceImpatiently(ctx, writer, gateways[0], rng)
		} else {
			replaced = d.replace(ctx, writer, rng)
		}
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
