package session

import (
	"cmp"
	"context"
	"crypto/x509"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/stripeio"
	"github.com/claudefs/claudefs/internal/mapdelta"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// dataConns is the default number of connections for shards to each node.
	dataConns = 4
	// stallTimeout bounds an attempt without progress, so that a paused leader is abandoned.
	stallTimeout = 2 * time.Second
	minBackoff   = 5 * time.Millisecond
	// MaxBackoff is the longest pause between retries.
	MaxBackoff = 200 * time.Millisecond
	// outageAfter is when an operation that waits for the cluster is logged.
	outageAfter    = 5 * time.Second
	outageLogEvery = 30 * time.Second
	// RetryEvery is the pause between the attempts to settle a canceled command.
	RetryEvery = 50 * time.Millisecond
)

// Config has the settings of a Conn; see client.Config.
type Config struct {
	Servers   []string
	Dial      wire.DialConfig
	DataConns int
	Traces    *optrace.Recorder
	Logger    *slog.Logger

	BlockThreads bool
}

// Conn is the connection to a cluster. It follows the leader, and keeps the cluster map.
type Conn struct {
	Maps   stripeio.MapCache
	Meta   *wire.Pool // for commands and queries
	Data   *wire.Pool // for shards
	Leader *wire.Leader

	ctx            context.Context
	cfg            Config
	log            *slog.Logger
	serial         serialRun
	revoked        atomic.Pointer[map[string]bool] // key IDs from the newest map
	outageLoggedNS atomic.Int64                    // Unix time, or 0 if there is no outage
}

// NewConn returns a Conn whose requests are retried until ctx ends. It dials on demand.
func NewConn(ctx context.Context, cfg Config) *Conn {
	c := &Conn{ctx: ctx, cfg: cfg, log: cfg.Logger}
	c.cfg.Dial.Directory = &wire.Directory{} // The pool for shards may reach no main address.
	c.Maps.Fetch = c.fetchMap
	c.Maps.OnUpdate = func(prev, next *cfs.Map) { c.applyRevocations(prev.Revoked, next.Revoked) }
	c.openPools()
	return c
}

// Pin refuses the servers of any other cluster than that of the current map. No request may be in
// flight.
func (c *Conn) Pin() {
	c.Close()
	leader := c.Leader.Addr()
	c.cfg.Dial.Hello.ClusterID = c.Maps.Current().ClusterID
	c.openPools()
	c.Leader.SetAddr(leader)
}

// Close closes the connections.
func (c *Conn) Close() {
	c.Meta.Close()
	c.Data.Close()
}

func (c *Conn) openPools() {
	dial := c.cfg.Dial
	dial.TLS = c.TLS()
	c.Meta, c.Data = wire.NewPool(dial, 1), wire.NewPool(dial, cmp.Or(c.cfg.DataConns, dataConns))
	c.Leader = wire.NewLeader(wire.LeaderConfig{
		Pool: c.Meta, Servers: c.Servers, StallTimeout: stallTimeout, Relay: true, Done: c.ctx.Done(),
		Retry: func(a wire.Attempt) error {
			if a.Denied != nil && a.Elapsed > time.Second { // A server that is down cannot confirm it.
				c.logOutage("a server rejects this client", a.Denied)
			} else if a.Elapsed > outageAfter {
				c.logOutage("waiting for the cluster", a.Err)
			}
			return nil
		},
	})
}

// Call sends a request to the leader until it is answered or ctx ends. unsure reports that an
// earlier attempt may have been executed too.
func (c *Conn) Call(ctx context.Context, op wire.Op, req, resp proto.Message) (unsure bool, err error) {
	start := time.Now()
	unsure, err = c.Leader.Call(ctx, op, req, resp)
	c.noteResponse(start, err)
	return unsure, err
}

// request is Call for a query or a command, which a program usually waits for.
func (c *Conn) request(ctx context.Context, op wire.Op, req, resp proto.Message) (unsure bool, err error) {
	if !c.cfg.BlockThreads {
		return c.Call(ctx, op, req, resp)
	}
	start := time.Now()
	inRun := c.serial.begin(start)
	defer func() { c.serial.end(time.Now()) }()
	if !inRun || proto.Size(req) > maxSerialRequestBytes {
		return c.Call(ctx, op, req, resp)
	}
	call := c.Leader.Start(ctx, op, req, resp)
	call.Poll(serialWait)
	unsure, err = call.Wait(ctx)
	c.noteResponse(start, err)
	return unsure, err
}

// Query sends a query to the leader. For a refusal it returns both the answer and an error.
func (c *Conn) Query(ctx context.Context, q *cfs.Query) (*cfs.Answer, error) {
	var pb wirepb.Answer
	if _, err := c.request(ctx, wire.OpQuery, wire.QueryToPB(q), &pb); err != nil {
		return nil, err
	}
	a, err := wire.AnswerFromPB(&pb)
	if err != nil {
		return nil, err
	}
	if a.Kind != cfs.KindOK {
		return a, cfs.E("query", a.Kind, nil)
	}
	return a, nil
}

// fetchMap requests the cluster map from the leader, which may send only the changed rows.
func (c *Conn) fetchMap(ctx context.Context) (*cfs.Map, error) {
	return mapdelta.Fetch(&c.Maps.Current().Map, func(q *wirepb.Query) (*wirepb.Map, error) {
		var a wirepb.Answer
		_, err := c.Call(ctx, wire.OpQuery, q, &a)
		return a.Map, err
	})
}

// noteResponse logs the end of an outage, if a request that began at start has outlasted one.
func (c *Conn) noteResponse(start time.Time, err error) {
	if err == nil && time.Since(start) > outageAfter {
		c.logRecovery()
	}
}

// logOutage logs why operations are blocked, at most once in outageLogEvery.
func (c *Conn) logOutage(what string, err error) {
	if now := time.Now(); now.Sub(time.Unix(0, c.outageLoggedNS.Load())) > outageLogEvery {
		c.outageLoggedNS.Store(now.UnixNano())
		c.log.Warn(what, "err", err)
	}
}

// logRecovery logs the end of a logged outage.
func (c *Conn) logRecovery() {
	if c.outageLoggedNS.Swap(0) != 0 {
		c.log.Info("the cluster is available again")
	}
}

// LogStall logs that I/O is blocked by err, or that it has resumed if err is nil.
func (c *Conn) LogStall(err error) {
	if err == nil {
		c.logRecovery()
		return
	}
	c.logOutage("waiting for storage", err)
}

// Servers returns the configured addresses, followed by the others in the map.
func (c *Conn) Servers() []string {
	known := slices.Clone(c.cfg.Servers)
	for _, a := range c.Maps.Current().Addrs {
		if !slices.Contains(known, a) {
			known = append(known, a)
		}
	}
	return known
}

// TLS returns the configured TLS, extended to reject revoked keys. It is nil without certificates.
func (c *Conn) TLS() *wire.TLS {
	security := c.cfg.Dial.TLS
	if security == nil {
		return nil
	}
	return &wire.TLS{Config: security.Config, Judge: func(certs []*x509.Certificate) (cfs.Principal, error) {
		who, err := security.Judge(certs)
		if err == nil {
			err = c.checkRevoked(who.Key)
		}
		return who, err
	}}
}

func (c *Conn) checkRevoked(key string) error {
	if revoked := c.revoked.Load(); key != "" && revoked != nil && (*revoked)[key] {
		return cfs.Errorf("certificate", cfs.Denied, "it was revoked (key %s)", key)
	}
	return nil
}

// applyRevocations records the revoked keys of a new map, and closes their connections.
func (c *Conn) applyRevocations(old, now []string) {
	if slices.Equal(old, now) {
		return
	}
	keys := make(map[string]bool, len(now))
	for _, key := range now {
		keys[key] = true
	}
	c.revoked.Store(&keys)
	gone := func(p *wire.Peer) error { return c.checkRevoked(p.Key) }
	c.Meta.Cut(gone)
	c.Data.Cut(gone)
}

// groupKeyBytes is the size of a group's key.
const groupKeyBytes = 32

// FetchKeys requests the keys of all encrypted groups from the leader.
func (c *Conn) FetchKeys(ctx context.Context) (stripeio.GroupKeys, error) {
	var reply wirepb.KeysReply
	if _, err := c.Call(ctx, wire.OpKeys, &wirepb.Keys{Action: wirepb.Keys_GROUPS}, &reply); err != nil {
		return nil, err
	}
	keys := make(stripeio.GroupKeys, len(reply.Groups))
	for _, g := range reply.Groups {
		ref := stripeio.GroupRef{ID: cfs.PGID(g.Group)}
		if len(g.Salt) != len(ref.Salt) || len(g.Key) != groupKeyBytes {
			return nil, cfs.Errorf("fetch encryption keys", cfs.BadRequest, "invalid key or salt for group %d", g.Group)
		}
		copy(ref.Salt[:], g.Salt)
		keys[ref] = g.Key
	}
	return keys, nil
}
