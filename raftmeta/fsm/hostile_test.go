package fsm

import (
	"math"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/wire"
)

// TestHostileCommands applies commands of a session whose fields are whatever the wire lets through. Each may be refused;
// none may end the machine, which every replica would repeat at every start, or leave a state that contradicts itself.
func TestHostileCommands(t *testing.T) {
	testkit.Slow(t)
	seed := uint64(time.Now().UnixNano())
	if *flagSeed != 0 {
		seed = *flagSeed
	}
	var kinds []cfs.OpKind
	for k := cfs.OpKind(1); k.Valid(); k++ {
		if !k.OfLeader() {
			kinds = append(kinds, k)
		}
	}
	a, outcomes := anything{rand.New(rand.NewPCG(seed, 1))}, map[string]int{}
	for range *flagSteps / 20 { // what a session has runs full
		hostileRun(t, a, kinds, outcomes)
	}
	if t.Failed() {
		t.Logf("run again with: go test -run TestHostileCommands -seed %d", seed)
	}
	t.Log(outcomes)
}

func hostileRun(t *testing.T, a anything, kinds []cfs.OpKind, outcomes map[string]int) {
	h := newHarness(t)
	h.cluster(3, 2)
	sessions := []cfs.SessionID{h.open("a"), h.open("b")}
	for _, s := range sessions {
		h.create(s, string(rune('a'+s)))
	}
	var absence uint64
	if a.IntN(2) == 0 { // The first session replays.
		step := func(s cfs.ReplayStep) cfs.Op { return cfs.Op{Kind: cfs.OpReplay, Sess: sessions[0], Flags: uint32(s)} }
		h.do(0, cfs.Op{Kind: cfs.OpSetLevel, Level: cfs.LevelReplay})
		absence = h.do(0, step(cfs.ReplayEnable), cfs.Op{Kind: cfs.OpSuspendSession, Sess: sessions[0], Value: Suspension{}.Encode()},
			cfs.Op{Kind: cfs.OpSuspendSession, Sess: sessions[0]}, step(cfs.ReplayAdmit)).Index
	}
	for range 1000 {
		s := sessions[a.IntN(len(sessions))]
		c := &cfs.Command{Session: s, Absence: absence, LowWater: h.seq[s], Ops: make([]cfs.Op, 1+a.IntN(4)*a.IntN(2))}
		for i := range c.Ops {
			op := &c.Ops[i]
			a.fill(reflect.ValueOf(op).Elem())
			op.Kind, op.Index = kinds[a.IntN(len(kinds))], a.number()
			op.Holds, op.Exclusive = nil, op.Exclusive && op.Kind != cfs.OpAcquire // as the leader has it
		}
		c, err := wire.CommandFromPB(wire.CommandToPB(c))
		if err != nil {
			continue
		}
		r, err := h.try(c)
		if err != nil {
			t.Errorf("%+v: %v", c.Ops, err)
			return
		}
		outcomes[r.Kind.Name()]++
	}
	if report, err := Check(h.kv); err != nil || report.Faults > 0 {
		t.Errorf("%v, %+v", err, report)
	}
}

// anything makes values that are mostly plausible and at times absurd.
type anything struct{ *rand.Rand }

func (a anything) number() uint64 {
	switch a.IntN(16) {
	case 0:
		return []uint64{math.MaxUint64, math.MaxInt64, 1 << 48, 1 << 63, math.MaxUint32, 1<<48 | 1}[a.IntN(6)]
	case 1:
		return cfs.BlockSize << a.IntN(20)
	case 2:
		return a.Uint64()
	}
	return uint64(a.IntN(12))
}

func (a anything) fill(v reflect.Value) {
	switch p := v.Addr().Interface().(type) {
	case *cfs.Ino:
		*p = cfs.Ino(a.IntN(12))
		if a.IntN(8) == 0 {
			*p = cfs.Ino(a.Uint64() >> a.IntN(64))
		}
		return
	case *cfs.SetMask:
		*p = cfs.SetMask(a.Uint32()) & cfs.SetAll
		return
	case *cfs.Lock:
		*p = cfs.Lock{Kind: cfs.LockPosix + cfs.LockKind(a.IntN(2)), Type: cfs.LockType(a.IntN(3)), Owner: uint64(a.IntN(3)), Start: a.number(), End: a.number()}
		return
	case *cfs.Extent:
		*p = cfs.Extent{Off: a.number(), Len: a.number(), Kind: cfs.ExtentKind(a.IntN(4))}
		switch p.Kind {
		case cfs.ExtentInline:
			p.Len = uint64(1 + a.IntN(100))
			p.Inline = make([]byte, p.Len)
		case cfs.ExtentStripe:
			p.Stripe, p.StripeOff, p.StripeLen, p.PG = cfs.StripeID{Session: cfs.SessionID(1 + a.IntN(2)), Counter: uint64(a.IntN(9))}, uint32(a.IntN(9))*cfs.BlockSize, 8*cfs.BlockSize, cfs.PGID(a.IntN(4))
		}
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			switch name := v.Type().Field(i).Name; {
			case name == "Sess": // the leader's own begin here
				return
			case name == "Mode":
				v.Field(i).SetUint(uint64([]uint32{cfs.ModeRegular, cfs.ModeDir, cfs.ModeSymlink, 0}[a.IntN(4)] | uint32(a.IntN(1<<12))))
			case a.IntN(5) < 2:
				a.fill(v.Field(i))
			}
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), a.IntN(3), 4))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			a.fill(v.Index(i))
		}
	case reflect.String:
		v.SetString([]string{"a", "b", "c", "d", "..", "", "x/y", "user.x", "security.capability", cfs.XattrACLAccess}[a.IntN(10)])
	case reflect.Bool:
		v.SetBool(a.IntN(2) == 0)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(int64(a.number()))
	default:
		v.SetUint(a.number())
	}
}
