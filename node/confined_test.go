package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

func (c *tlsCluster) admin() *admin.Client {
	a, err := admin.New(admin.Config{Servers: []string{c.root(c.leader()).addr}, Network: testNetwork})
	c.check(err)
	c.t.Cleanup(func() { a.Close() })
	return a
}

func (c *tlsCluster) check(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

// grant creates a grant, and returns an identity that it confines.
func (c *tlsCluster) grant(g admin.Grant) *pki.Store {
	a := c.admin()
	_, err := a.CreateGrant(c.t.Context(), g)
	c.check(err)
	token, err := a.CreateTokenWith(c.t.Context(), cfs.RoleClient, time.Hour, admin.TokenOptions{Grant: g.Name})
	c.check(err)
	return c.enrolWith(token.Token)
}

// sampleDir is a directory with a striped file named "f", and a snapshot.
type sampleDir struct {
	dir, file, pastDir, pastFile cfs.Ino
}

// tenantFixture has a session that may write /own and read /shared.
type tenantFixture struct {
	*tlsCluster
	trusted              *client.Client
	own, shared, foreign sampleDir
	conn                 *wire.Conn
	session              cfs.SessionID
	seq                  uint64
}

func newTenantFixture(t *testing.T) *tenantFixture {
	f := &tenantFixture{tlsCluster: startTLSCluster(t, 1)}
	cfg := client.Config{Servers: f.addrs, Network: testNetwork, Boot: testBoot, TLS: client.Secured(f.enrol(cfs.RoleClient), time.Now), CacheTTL: time.Minute}
	var err error
	f.trusted, err = client.New(t.Context(), cfg)
	f.check(err)
	t.Cleanup(func() { f.trusted.Close(context.Background()) })
	f.own, f.shared, f.foreign = f.makeDir("own"), f.makeDir("shared"), f.makeDir("foreign")
	p := f.as(f.grant(admin.Grant{Name: "team", ReadWrite: []string{"/own"}, ReadOnly: []string{"/shared"}}), f.leader())
	f.session, p.cfg.Network = p.openSession(cfs.Op{}), testNetwork
	f.conn, err = wire.Dial(t.Context(), p.addr, p.cfg)
	f.check(err)
	t.Cleanup(func() { f.conn.Close() })
	return f
}

func (f *tenantFixture) makeDir(name string) sampleDir {
	ctx, root := f.t.Context(), cfs.Cred{}
	dir, err := f.trusted.Create(ctx, root, cfs.RootIno, name, cfs.ModeDir|0o777, 0, "", true)
	f.check(err)
	attr, err := f.trusted.Create(ctx, root, dir.Ino, "f", cfs.ModeRegular|0o666, 0, "", true)
	f.check(err)
	file, err := f.trusted.Open(ctx, attr.Ino, os.O_WRONLY)
	f.check(err)
	_, err = file.Write(ctx, bytes.Repeat([]byte(name), 20_000), 0)
	f.check(errors.Join(err, file.Sync(ctx), file.Close(ctx)))
	_, err = f.admin().CreateSnapshot(ctx, "/"+name, "s")
	f.check(err)
	past := f.ask(f.root(f.leader()).call, &cfs.Query{Kind: cfs.QuerySnapshots, Ino: dir.Ino}).Snapshots[0].Root
	return sampleDir{dir.Ino, attr.Ino, past, attr.Ino.InSnapshot(past.SnapshotSlot())}
}

// call sends a request with the confined certificate.
func (f *tenantFixture) call(op wire.Op, req, resp proto.Message, payload ...[]byte) error {
	_, err := f.conn.Call(f.t.Context(), op, req, payload, resp, make([]byte, cfs.BlockSize))
	return err
}

// ask returns an error as the kind of the answer.
func (f *tenantFixture) ask(call func(wire.Op, proto.Message, proto.Message, ...[]byte) error, q *cfs.Query) *cfs.Answer {
	var m wirepb.Answer
	if err := call(wire.OpQuery, wire.QueryToPB(q), &m); err != nil {
		return &cfs.Answer{Kind: cfs.KindOf(err)}
	}
	a, err := wire.AnswerFromPB(&m)
	f.check(err)
	return a
}

// try returns the outcome of an operation. A second operation fails, which undoes it.
func (f *tenantFixture) try(op cfs.Op) cfs.Kind {
	f.seq++
	undo := cfs.Op{Kind: cfs.OpUnlink, Dir: f.own.dir, Name: "missing"}
	var m wirepb.Reply
	err := f.call(wire.OpCommand, wire.CommandToPB(&cfs.Command{Session: f.session, Seq: f.seq, LowWater: f.seq, Ops: []cfs.Op{op, undo}}), &m)
	if err != nil || m.Failed == 1 {
		return cfs.KindOf(err)
	}
	return cfs.Kind(m.Kind)
}

// references returns the fields below v that have a type, by path. It gives each slice on the way
// an element.
func references(v reflect.Value, of reflect.Type, path string, found map[string]reflect.Value) map[string]reflect.Value {
	switch before := len(found); {
	case v.Type() == of:
		found[path[1:]] = v
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			references(value, of, path+"."+field.Name, found)
		}
	case v.Kind() == reflect.Slice:
		if one := reflect.MakeSlice(v.Type(), 1, 1); len(references(one.Index(0), of, path, found)) > before {
			v.Set(one)
		}
	}
	return found
}

func fieldsOf[T any](request any) map[string]reflect.Value {
	return references(reflect.ValueOf(request).Elem(), reflect.TypeFor[T](), "", map[string]reflect.Value{})
}

// The tests below try the inodes of queries and operations by reflection. Any other reference needs
// a test of its own before it is added here.
func TestReferencesInRequestsAreListed(t *testing.T) {
	got := slices.Concat(slices.Sorted(maps.Keys(fieldsOf[cfs.StripeID](&cfs.Query{}))), slices.Sorted(maps.Keys(fieldsOf[cfs.StripeID](&cfs.Op{}))))
	for _, m := range []proto.Message{
		&wirepb.Enrol{}, &wirepb.Heartbeat{}, &wirepb.Watch{}, &wirepb.Ack{}, &wirepb.WaitLock{}, &wirepb.Keys{},
		&wirepb.PutShard{}, &wirepb.GetShard{}, &wirepb.DeleteShards{}, &wirepb.ReportShard{},
	} {
		for i, fields := 0, m.ProtoReflect().Descriptor().Fields(); i < fields.Len(); i++ {
			if f := fields.Get(i); f.Kind().String() == "fixed64" || f.Message() != nil && f.Message().Name() == "ShardKey" {
				got = append(got, fmt.Sprint(f.Parent().Name(), ".", f.Name()))
			}
		}
	}
	want := []string{
		"Stripe", "Stripes.Stripe", "Expect.Stripe", // only in requests that no client may send
		"Extents.Stripe", "Heartbeat.opens", "WaitLock.ino", "PutShard.key", "GetShard.key", "DeleteShards.keys", "ReportShard.key",
	}
	if !slices.Equal(got, want) {
		t.Errorf("requests have the references %q, want %q", got, want)
	}
}

// wantSameAsMissing checks that no field of a request tells a foreign inode from a missing one.
func wantSameAsMissing[R, A any](f *tenantFixture, base R, send func(R) A) {
	for name := range fieldsOf[cfs.Ino](new(R)) {
		outcome := func(i cfs.Ino) A {
			req := base
			fieldsOf[cfs.Ino](&req)[name].SetUint(uint64(i))
			return send(req)
		}
		d := f.foreign
		for _, i := range []cfs.Ino{cfs.RootIno, d.dir, d.file, d.pastDir, d.pastFile, d.dir.SnapshotsDir(), d.file.InSnapshot(f.own.pastDir.SnapshotSlot())} {
			if got, want := outcome(i), outcome(i+1<<30); !reflect.DeepEqual(got, want) {
				f.t.Errorf("%v with %s %#x: got %+v, but %+v for a missing inode", reflect.ValueOf(base).Field(0), name, i, got, want)
			}
		}
	}
}

func TestForeignInodesLookMissing(t *testing.T) {
	testkit.Slow(t)
	inBubble(t, func(t *testing.T) {
		f := newTenantFixture(t)
		lock := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, End: 1, Session: f.session}
		// Only a request takes simulated time.
		cached := func() bool {
			start := time.Now()
			_, err := f.trusted.Lookup(t.Context(), f.foreign.dir, "f")
			f.check(err)
			return time.Since(start) == 0
		}
		cached()
		for kind := cfs.QueryKind(1); kind.Valid(); kind++ {
			for _, session := range []cfs.SessionID{0, f.session} {
				q := cfs.Query{Kind: kind, Ino: f.own.file, Dir: f.own.dir, Name: "f", End: 1 << 20, WithAttrs: true, Session: session, Lock: lock}
				wantSameAsMissing(f, q, func(q cfs.Query) *cfs.Answer { return f.ask(f.call, &q) })
			}
		}
		for kind := cfs.OpKind(1); kind.Valid(); kind++ {
			if !kind.OfLeader() {
				wantSameAsMissing(f, sampleOp(kind, f.own, lock), f.try)
			}
		}
		if !cached() {
			t.Error("the lease of another client was recalled")
		}
		if a := f.ask(f.call, &cfs.Query{Kind: cfs.QuerySnapshots}); len(a.Snapshots) > 0 {
			t.Errorf("the list of all snapshots has %+v", a.Snapshots)
		}
		if a := f.ask(f.call, &cfs.Query{Kind: cfs.QueryLookup, Dir: f.own.dir, Name: ".."}); a.Kind == cfs.KindOK {
			t.Errorf("the volume's parent is %+v", a.Attr)
		}
		if a := f.ask(f.call, &cfs.Query{Kind: cfs.QueryGetAttr, Ino: f.own.pastFile}); a.Kind != cfs.KindOK {
			t.Errorf("a file in the volume's own snapshot: %v", a.Kind)
		}
	})
}

// sampleOp returns an operation within a directory. Most succeed.
func sampleOp(kind cfs.OpKind, d sampleDir, lock cfs.Lock) cfs.Op {
	op := cfs.Op{Kind: kind, Ino: d.file, Name: "user.new", Attr: cfs.Attr{Mode: cfs.ModeRegular}}
	switch kind {
	case cfs.OpCreate:
		op.Ino, op.Dir = 0, d.dir
	case cfs.OpLink:
		op.Dir = d.dir
	case cfs.OpUnlink, cfs.OpRmdir:
		op.Ino, op.Dir, op.Name = 0, d.dir, "f"
	case cfs.OpRename:
		op.Ino, op.Dir, op.Name, op.NewDir, op.NewName = 0, d.dir, "f", d.dir, "g"
	case cfs.OpWrite:
		op.Extents = []cfs.Extent{{Kind: cfs.ExtentInline, Len: 1, Inline: []byte("x")}}
	case cfs.OpSetAttr:
		op.Mask = cfs.SetMode
	case cfs.OpLock:
		op.Lock = lock
	case cfs.OpSetRangeHolder:
		op.Hold = true
	}
	return op
}

func TestReadOnlyVolumeRefusesChanges(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		f := newTenantFixture(t)
		lock := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, End: 1}
		for _, kind := range []cfs.OpKind{cfs.OpCreate, cfs.OpLink, cfs.OpUnlink, cfs.OpRename, cfs.OpSetAttr, cfs.OpSetXattr, cfs.OpWrite, cfs.OpLock, cfs.OpSetRangeHolder} {
			if own, shared := f.try(sampleOp(kind, f.own, lock)), f.try(sampleOp(kind, f.shared, lock)); own != cfs.KindOK || shared != cfs.ReadOnly {
				t.Errorf("%v: %v in the writable volume and %v in the read-only one", kind, own, shared)
			}
		}
		if lock.Type = cfs.LockRead; f.try(sampleOp(cfs.OpLock, f.shared, lock)) != cfs.KindOK {
			t.Error("a read lock was refused")
		}
	})
}

func TestForeignOpensAndLockWaitsAreIgnored(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		f := newTenantFixture(t)
		lock := cfs.Lock{Kind: cfs.LockPosix, Type: cfs.LockWrite, End: 1}
		other := f.as(f.enrol(cfs.RoleClient), f.leader())
		id := other.openSession(cfs.Op{})
		var theirs, ours wirepb.HeartbeatReply
		f.check(other.call(wire.OpHeartbeat, &wirepb.Heartbeat{Session: uint64(id)}, &theirs))
		f.check(other.call(wire.OpHeartbeat, &wirepb.Heartbeat{Session: uint64(id), Epoch: theirs.Epoch}, &theirs))
		_, err := other.command(&cfs.Command{Session: id, Seq: 1, Ops: []cfs.Op{sampleOp(cfs.OpLock, f.foreign, lock)}})
		f.check(err)

		beat := &wirepb.Heartbeat{Session: uint64(f.session)}
		f.check(f.call(wire.OpHeartbeat, beat, &ours))
		beat.Epoch, beat.Opens, beat.Written = ours.Epoch, []uint64{uint64(f.foreign.file), uint64(f.shared.file)}, 2
		f.check(f.call(wire.OpHeartbeat, beat, &ours))
		start := time.Now()
		for _, i := range beat.Opens {
			if a := f.ask(other.call, &cfs.Query{Kind: cfs.QueryExtents, Ino: cfs.Ino(i), End: 1, Open: true, Session: id, Epoch: theirs.Epoch}); a.Shared || !a.Leased {
				t.Errorf("inode %d counts as open for writing: shared %v, leased %v", i, a.Shared, a.Leased)
			}
		}
		err = f.call(wire.OpWaitLock, &wirepb.WaitLock{Session: uint64(f.session), Ino: uint64(f.foreign.file), Lock: wire.LockToPB(lock)}, nil)
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("the requests waited for %v: %v", took, err)
		}
	})
}

func TestStripesNeedCurrentTickets(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		f := newTenantFixture(t)
		extent := func(p func(wire.Op, proto.Message, proto.Message, ...[]byte) error, d sampleDir) cfs.Extent {
			return f.ask(p, &cfs.Query{Kind: cfs.QueryExtents, Ino: d.file, End: 1 << 20}).Extents[0]
		}
		shard := func(x cfs.Extent) (*cfs.PG, *wirepb.ShardKey) {
			groups := f.leader().raft.Map().Groups
			return &groups[slices.IndexFunc(groups, func(g cfs.PG) bool { return g.ID == x.PG })],
				&wirepb.ShardKey{StripeSession: uint64(x.Stripe.Session), StripeCounter: x.Stripe.Counter}
		}
		want := func(what string, x cfs.Extent, ticket cfs.Ticket, valid bool) {
			g, key := shard(x)
			x.Ticket = ticket
			device := uint32(g.Slots[0].Device)
			get := f.call(wire.OpGetShard, &wirepb.GetShard{Device: device, Key: key, Len: cfs.BlockSize, Ticket: wire.TicketToPB(ticket)}, nil)
			report := f.call(wire.OpReportShard, &wirepb.ReportShard{Device: device, Key: key, Ticket: wire.TicketToPB(ticket)}, nil)
			write := f.try(cfs.Op{Kind: cfs.OpWrite, Ino: f.own.file, Extents: []cfs.Extent{x}})
			if get == nil != valid || report == nil != valid || write == cfs.KindOK != valid {
				t.Errorf("%s: get: %v, report: %v, write: %v", what, get, report, write)
			}
		}
		other := f.as(f.grant(admin.Grant{Name: "other", ReadOnly: []string{"/foreign"}}), f.leader())
		shared, foreign := extent(f.call, f.shared), extent(other.call, f.foreign)
		want("a valid ticket", shared, shared.Ticket, true)
		want("no ticket", shared, cfs.Ticket{}, false)
		want("the ticket of another stripe", foreign, shared.Ticket, false)
		want("the ticket of another grant", foreign, foreign.Ticket, false)

		g, key := shard(foreign)
		put := f.call(wire.OpPutShard, &wirepb.PutShard{Device: uint32(g.Slots[0].Device), Pg: uint32(g.ID), Epoch: uint32(g.Epoch), Key: key, Crcs: make([]byte, 4)}, nil, make([]byte, cfs.BlockSize))
		remove := f.call(wire.OpDeleteShards, &wirepb.DeleteShards{Device: uint32(g.Slots[0].Device), Keys: []*wirepb.ShardKey{key}}, nil)
		if cfs.KindOf(put) != cfs.Denied || cfs.KindOf(remove) != cfs.Denied {
			t.Errorf("a foreign shard: put: %v, delete: %v", put, remove)
		}

		_, err := f.admin().SetGrant(t.Context(), admin.Grant{Name: "team", ReadWrite: []string{"/own"}})
		f.check(err)
		time.Sleep(2 * rulesEvery)
		want("an outdated ticket", shared, shared.Ticket, false)
	})
}

// The owner of an exclusive lease reports attributes that it has not committed.
func TestReportedPrivilegesAreNotTrusted(t *testing.T) {
	f := newTenantFixture(t)
	cfg := client.Config{Servers: f.addrs, Network: testNetwork, Boot: testBoot, TLS: client.Secured(f.enrol(cfs.RoleClient), time.Now), CacheTTL: time.Minute}
	owner, err := client.New(t.Context(), cfg)
	f.check(err)
	defer owner.Close(context.Background())
	var attr cfs.Attr
	testkit.Eventually(t, "a new file has an exclusive lease", func() bool {
		attr, err = owner.Create(t.Context(), cfs.Cred{}, f.own.dir, fmt.Sprint("after-", attr.Ino), cfs.ModeRegular|0o755, 0, "", true)
		f.check(err)
		_, lease := owner.LeasedAttr(attr.Ino) // It needs a confirmed heartbeat.
		return attr.Owner != 0 && lease.TTL > 0
	})
	defer owner.OpenNew(attr, os.O_WRONLY).Close(context.Background())
	for _, step := range []struct {
		mode     uint32
		reported bool
	}{{0o700, true}, {0o4755, false}} {
		_, err = owner.SetAttr(t.Context(), cfs.Cred{}, attr.Ino, cfs.SetMode, cfs.Attr{Mode: step.mode})
		f.check(err)
		seen, err := f.trusted.GetAttr(t.Context(), attr.Ino)
		f.check(err)
		if committed := seen.Gen > attr.Gen; seen.Mode&cfs.ModePerm != step.mode || committed == step.reported {
			t.Errorf("mode %o is seen as %o, and committed: %v", step.mode, seen.Mode, committed)
		}
	}
}
