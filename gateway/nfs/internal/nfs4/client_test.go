package nfs4_test

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/claudefs/claudefs/gateway/nfs/internal/nfs4/proto"
	"github.com/claudefs/claudefs/gateway/nfs/internal/nfsstat"
	"github.com/claudefs/claudefs/gateway/nfs/internal/rpc"
	"github.com/claudefs/claudefs/internal/xdr"
)

const callbackProgram = 0x40000000

// op is an operation with its arguments, and pointers for its results.
type op struct {
	code      proto.Op
	args, out []any
	// outIf is the error status that also has the results in out.
	outIf nfsstat.Status
}

func newOp(code proto.Op, args ...any) op { return op{code: code, args: args} }

// into sets the destinations of the results. An int skips that many bytes.
func (o op) into(out ...any) op {
	o.out = out
	return o
}

// attrs is a set of attributes and their values, in the order of their numbers.
type attrs struct {
	set    proto.Bitmap
	values []any
}

func attr(a proto.Attr, values ...any) attrs { return attrs{proto.BitmapOf(a), values} }

func encode(w *xdr.Writer, values ...any) {
	for _, value := range values {
		switch v := value.(type) {
		case int:
			w.Uint32(uint32(v))
		case uint32:
			w.Uint32(v)
		case proto.Share:
			w.Uint32(uint32(v))
		case uint64:
			w.Uint64(v)
		case bool:
			w.Bool(v)
		case string:
			w.String(v)
		case []byte:
			w.Opaque(v)
		case [16]byte:
			w.Fixed(v[:])
		case []any:
			encode(w, v...)
		case attrs:
			encode(w, v.set, encoded(v.values...))
		case interface{ Write(*xdr.Writer) }:
			v.Write(w)
		default:
			panic(fmt.Sprintf("cannot encode %T", v))
		}
	}
}

func encoded(values ...any) []byte {
	var w xdr.Writer
	encode(&w, values...)
	return w.B
}

func decode(r *xdr.Reader, out ...any) {
	for _, dst := range out {
		switch p := dst.(type) {
		case int:
			r.Fixed(p)
		case *uint32:
			*p = r.Uint32()
		case *uint64:
			*p = r.Uint64()
		case *bool:
			*p = r.Bool()
		case *string:
			*p = r.String(rpc.MaxRecord)
		case *[]byte:
			*p = r.Opaque(rpc.MaxRecord)
		case *[16]byte:
			*p = proto.ReadID(r)
		case *proto.StateID:
			*p = proto.ReadStateID(r)
		case *proto.Bitmap:
			*p = proto.ReadBitmap(r)
		case func(*xdr.Reader):
			p(r)
		default:
			panic(fmt.Sprintf("cannot decode %T", p))
		}
	}
}

func encodeCompound(minor int, ops ...op) []byte {
	var w xdr.Writer
	encode(&w, "", minor, len(ops))
	for _, o := range ops {
		encode(&w, uint32(o.code), o.args)
	}
	return w.B
}

// callback is an operation that the server has sent on the back channel.
type callback struct {
	code proto.Op
	args xdr.Reader
}

// nfsClient is an NFSv4.1 client with one session, of which it uses one slot.
type nfsClient struct {
	t         testing.TB
	conn      *rpc.Conn
	cred      rpc.Cred
	name      string
	minor     int
	verifier  uint64
	id        uint64
	session   [16]byte
	slot, seq uint32
	flags     uint32 // of the last SEQUENCE

	callbacks      chan callback
	callbackStatus *atomic.Uint32
}

// dial connects from a loopback address, as root and without a session.
func dial(t testing.TB, source, addr string) *nfsClient {
	c := &nfsClient{
		t: t, cred: rpc.Cred{Flavor: proto.AuthSys}, verifier: 1, minor: 1,
		callbacks: make(chan callback, 64), callbackStatus: new(atomic.Uint32),
	}
	s := rpc.NewServer(rpc.Config{Dial: env.Dial})
	t.Cleanup(s.Close)
	s.Register(callbackProgram, proto.CallbackVersion, c)
	c.conn = value(s.DialFrom(t.Context(), netip.MustParseAddr(source), addr))
	return c
}

// ServeRPC serves the back channel.
func (c *nfsClient) ServeRPC(_ context.Context, call *rpc.Call) error {
	var session [16]byte
	var seq, code uint32
	decode(&call.Args, new(string), 16, &session, &seq, 16, &code)
	st := c.callbackStatus.Load()
	c.callbacks <- callback{proto.Op(code), xdr.NewReader(append([]byte(nil), call.Args.Rest()...))}
	encode(&call.Reply, st, "", 2, uint32(proto.CBSequence), 0, session, seq, 0, 0, 0, code, st)
	return call.Args.Err()
}

// send runs a COMPOUND as it is given.
func (c *nfsClient) send(ops ...op) nfsstat.Status {
	c.t.Helper()
	reply, err := c.conn.Call(c.t.Context(), proto.Program, proto.Version, proto.ProcCompound, c.cred, encodeCompound(c.minor, ops...))
	must(c.t, err)
	r := xdr.NewReader(reply)
	var status, count uint32
	decode(&r, &status, new(string), &count)
	for _, o := range ops[:count] {
		r.Uint32()
		if st := nfsstat.Status(r.Uint32()); st == nfsstat.OK || st == o.outIf {
			decode(&r, o.out...)
		}
	}
	if r.Err() != nil || status == 0 && len(r.Rest()) > 0 {
		c.t.Fatalf("malformed reply %x", reply)
	}
	return nfsstat.Status(status)
}

func (c *nfsClient) sequence() op {
	return newOp(proto.OpSequence, c.session, c.seq, c.slot, c.slot, false).into(32, &c.flags)
}

// do runs operations after a SEQUENCE.
func (c *nfsClient) do(ops ...op) nfsstat.Status {
	c.t.Helper()
	c.seq++
	return c.send(append([]op{c.sequence()}, ops...)...)
}

func (c *nfsClient) want(want nfsstat.Status, ops ...op) {
	c.t.Helper()
	wantStatus(c.t, c.do(ops...), want)
}

func (c *nfsClient) ok(ops ...op) {
	c.t.Helper()
	c.want(nfsstat.OK, ops...)
}

func (c *nfsClient) exchangeID(seq *uint32) op {
	return newOp(proto.OpExchangeID, c.verifier, c.name, 0, 0, 0).into(&c.id, seq, 16, new(string), new(string), 4)
}

// establish creates a client ID and a session with a back channel.
func (c *nfsClient) establish(name string) *nfsClient {
	c.t.Helper()
	var seq uint32
	c.name, c.seq = name, 0
	wantStatus(c.t, c.send(c.exchangeID(&seq)), nfsstat.OK)
	channel := proto.Channel{RequestBytes: 2 << 20, ReplyBytes: 2 << 20, CachedBytes: 4096, Ops: 16, Slots: 4}
	create := newOp(proto.OpCreateSession, c.id, seq, proto.SessionBackChannel, channel, channel, callbackProgram, 1, proto.AuthNone)
	wantStatus(c.t, c.send(create.into(&c.session, 64)), nfsstat.OK)
	return c
}

// onSlot returns a view of the client that uses another slot.
func (c *nfsClient) onSlot(slot uint32) *nfsClient {
	other := *c
	other.slot, other.seq = slot, 0
	return &other
}

func reclaimComplete() op   { return newOp(proto.OpReclaimComplete, false) }
func putFH(h []byte) op     { return newOp(proto.OpPutFH, h) }
func getFH(h *[]byte) op    { return newOp(proto.OpGetFH).into(h) }
func lookup(name string) op { return newOp(proto.OpLookup, name) }
func remove(name string) op { return newOp(proto.OpRemove, name).into(20) }

func mkdir(name string) op {
	return newOp(proto.OpCreate, proto.TypeDir, name, attr(proto.AttrMode, 0o777)).into(20, new(proto.Bitmap))
}

func getAttr(a proto.Attr, out ...any) op {
	return newOp(proto.OpGetAttr, proto.BitmapOf(a)).into(append([]any{new(proto.Bitmap), 4}, out...)...)
}

func setAttr(id proto.StateID, a attrs) op {
	return newOp(proto.OpSetAttr, id, a).into(new(proto.Bitmap))
}

// walk returns the handle at an absolute path.
func (c *nfsClient) walk(path string) (h []byte) {
	c.t.Helper()
	ops := []op{newOp(proto.OpPutRootFH)}
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		ops = append(ops, lookup(name))
	}
	c.ok(append(ops, getFH(&h))...)
	return h
}

// list returns the names that follow a cookie, and the cookie of the last.
func (c *nfsClient) list(dir []byte, cookie uint64, maxBytes int) (names []string, next uint64, eof bool) {
	c.t.Helper()
	entries := func(r *xdr.Reader) {
		for r.Bool() {
			var name string
			decode(r, &next, &name, new(proto.Bitmap), new([]byte))
			names = append(names, name)
		}
	}
	want := proto.BitmapOf(proto.AttrSize, proto.AttrFileHandle)
	c.ok(putFH(dir), newOp(proto.OpReadDir, cookie, uint64(0), maxBytes, maxBytes, want).into(8, entries, &eof))
	return names, next, eof
}

// file is an open file.
type file struct {
	handle []byte
	id     proto.StateID
}

// open is an OPEN; how is the encoded open type and claim.
func (f *file) open(owner string, access, deny proto.Share, how ...any) op {
	return newOp(proto.OpOpen, 0, access, deny, uint64(0), owner, how).into(&f.id, 24, new(proto.Bitmap), 4)
}

func (f *file) reopen(owner string, access, deny proto.Share) op {
	return f.open(owner, access, deny, false, proto.ClaimFH)
}

func (f *file) reclaim(deny proto.Share) op {
	return f.open("owner", proto.ShareBoth, deny, false, proto.ClaimPrevious, 0)
}

func (f *file) put() op   { return putFH(f.handle) }
func (f *file) close() op { return newOp(proto.OpClose, 0, f.id).into(16) }

// create opens a file for reading and writing, and creates it if necessary.
func (c *nfsClient) create(dir []byte, name string) *file {
	c.t.Helper()
	f := new(file)
	c.ok(putFH(dir), f.open("owner", proto.ShareBoth, 0, true, proto.CreateUnchecked, attr(proto.AttrMode, 0o666), proto.ClaimNull, name), getFH(&f.handle))
	return f
}

func write(id proto.StateID, off uint64, data string, stable int, verifier *uint64) op {
	return newOp(proto.OpWrite, id, off, stable, data).into(8, verifier)
}

func read(id proto.StateID, off uint64, count int, data *string) op {
	return newOp(proto.OpRead, id, off, count).into(4, data)
}

func commit(verifier *uint64) op { return newOp(proto.OpCommit, uint64(0), 0).into(verifier) }

func (c *nfsClient) wantContent(f *file, want string) {
	c.t.Helper()
	var got string
	var eof bool
	if c.ok(f.put(), read(f.id, 0, len(want)+1, nil).into(&eof, &got)); got != want || !eof {
		c.t.Errorf("READ = %.40q, eof %v; want %.40q", got, eof, want)
	}
}

// lock is the first LOCK of an owner.
func (f *file) lock(typ int, reclaim bool, off, length uint64, id *proto.StateID) op {
	return newOp(proto.OpLock, typ, reclaim, off, length, true, 0, f.id, 0, uint64(0), "locker").into(id)
}

func unlock(id *proto.StateID, off, length uint64) op {
	return newOp(proto.OpLockU, proto.LockWrite, 0, *id, off, length).into(id)
}
