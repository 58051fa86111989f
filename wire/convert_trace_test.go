package wire

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// someOps is an operation with a server's part in it.
func someOps() []optrace.Trace {
	op := optrace.Record{ID: 5 << 8, Kind: optrace.NameOf("copy_file_range"), Ino: 7, StartNS: -3, Took: time.Second, Outcome: optrace.NameOf("ok")}
	op.Add(optrace.Stage{Name: optrace.NameOf("command"), Node: 2, ID: 5<<8 | 1, From: -time.Second, To: time.Minute})
	part := optrace.Record{ID: 5<<8 | 1, Kind: optrace.NameOf("write"), Node: 2, Took: time.Millisecond, Outcome: optrace.NameOf("io")}
	part.Add(optrace.Stage{Name: optrace.NameOf(optrace.Sync), To: 1})
	return []optrace.Trace{{Record: op, Client: "host:/mnt", With: []optrace.Record{part}}}
}

func TestOperationsOverTheWire(t *testing.T) {
	want := someOps()
	got, err := SlowFromPB(overTheWire(t, SlowToPB(want), &wirepb.Slow{}))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v became %+v, %v", want, got, err)
	}
	if _, err := SlowOfClient(SlowToPB(want)); !errors.Is(err, cfs.BadRequest) || !strings.Contains(err.Error(), "a server's trace") {
		t.Errorf("a client tells of a server's work: %v", err)
	}
	want[0].With = nil
	if _, err := SlowOfClient(SlowToPB(want)); err != nil {
		t.Error(err)
	}
	for what, spoil := range map[string]func(o *wirepb.SlowOp){
		"0 records":                   func(o *wirepb.SlowOp) { o.Records = nil },
		"34 records":                  func(o *wirepb.SlowOp) { o.Records = append(make([]*wirepb.OpRecord, 33), o.Records...) },
		"without an ID":               func(o *wirepb.SlowOp) { o.Records[0].Id = 0 },
		`invalid name "\x1b[2J"`:      func(o *wirepb.SlowOp) { o.Records[0].Kind = "\x1b[2J" },
		"name of 17 bytes":            func(o *wirepb.SlowOp) { o.Records[0].Outcome = strings.Repeat("a", 17) },
		"18446744073709551615 ns":     func(o *wirepb.SlowOp) { o.Records[0].TookNs = 1<<64 - 1 },
		"of 86400000000001 ns":        func(o *wirepb.SlowOp) { o.Records[0].TookNs = uint64(optrace.MaxTook) + 1 },
		"to 86400000000001 ns":        func(o *wirepb.SlowOp) { o.Records[0].Stages[0].ToNs = int64(optrace.MaxTook) + 1 },
		"from -86400000000001":        func(o *wirepb.SlowOp) { o.Records[0].Stages[0].FromNs = -int64(optrace.MaxTook) - 1 },
		"15 stages":                   func(o *wirepb.SlowOp) { o.Records[0].Stages = make([]*wirepb.OpStage, 15) },
		"stage from 2 to 1 ns":        func(o *wirepb.SlowOp) { o.Records[0].Stages[0] = &wirepb.OpStage{Name: "a", FromNs: 2, ToNs: 1} },
		"node 65536 does not fit":     func(o *wirepb.SlowOp) { o.Records[0].Node = 1 << 16 },
		"client of 256 bytes exceeds": func(o *wirepb.SlowOp) { o.Client = strings.Repeat("a", 256) },
	} {
		m := SlowToPB(want)
		spoil(m.Ops[0])
		if _, err := SlowFromPB(m); !errors.Is(err, cfs.BadRequest) || !strings.Contains(err.Error(), what) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// Too many operations are refused before there is memory for them.
func TestTooManyOperations(t *testing.T) {
	m := &wirepb.Slow{Ops: make([]*wirepb.SlowOp, 1<<20)}
	for _, decode := range []func(*wirepb.Slow) ([]optrace.Trace, error){SlowFromPB, SlowOfClient} {
		if ops, err := decode(m); ops != nil || !errors.Is(err, cfs.BadRequest) || !strings.Contains(err.Error(), "1048576 operations") {
			t.Errorf("%d operations, %v", len(ops), err)
		}
	}
	if _, err := SlowOfClient(&wirepb.Slow{Ops: make([]*wirepb.SlowOp, optrace.MaxTold+1)}); !errors.Is(err, cfs.BadRequest) || !strings.Contains(err.Error(), "65 operations exceed the limit of 64") {
		t.Errorf("of a client: %v", err)
	}
}

func FuzzSlow(f *testing.F) {
	fuzzConversion(f, func() *wirepb.Slow { return &wirepb.Slow{} }, SlowFromPB, SlowToPB, SlowToPB(someOps()))
}
