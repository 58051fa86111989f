package wire

import (
	"time"

	"github.com/claudefs/claudefs/internal/optrace"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// MaxSlowest bounds the operations of each sort, told and served, that a server is asked for at once: with all that belongs to them
// they fit into MaxBody.
const MaxSlowest = 100

// SlowToPB is operations as a message.
func SlowToPB(ops []optrace.Trace) *wirepb.Slow {
	return &wirepb.Slow{Ops: list(ops, func(t optrace.Trace) *wirepb.SlowOp {
		return &wirepb.SlowOp{Client: t.Client, Records: append([]*wirepb.OpRecord{recordToPB(t.Record)}, list(t.With, recordToPB)...)}
	})}
}

func recordToPB(r optrace.Record) *wirepb.OpRecord {
	return &wirepb.OpRecord{Id: r.ID, Kind: r.Kind.String(), Node: uint32(r.Node), Ino: r.Ino, StartNs: r.StartNS, TookNs: uint64(r.Took),
		Outcome: r.Outcome.String(), Stages: list(r.Stages(), func(s optrace.Stage) *wirepb.OpStage {
			return &wirepb.OpStage{Name: s.Name.String(), Node: uint32(s.Node), Id: s.ID, FromNs: int64(s.From), ToNs: int64(s.To)}
		})}
}

// SlowFromPB checks what a server answers and is the operations in it.
func SlowFromPB(m *wirepb.Slow) ([]optrace.Trace, error) { return slowFromPB(m, 2*MaxSlowest) }

// slowFromPB takes so many operations at most. They are counted first: each is hundreds of times as large as the shortest message
// of one.
func slowFromPB(m *wirepb.Slow, most int) ([]optrace.Trace, error) {
	r := refusal{op: "decode traces"}
	if r.check(len(m.Ops) <= most, "%d operations exceed the limit of %d", len(m.Ops), most); r.err != nil {
		return nil, r.err
	}
	ops := list(m.Ops, func(o *wirepb.SlowOp) (t optrace.Trace) {
		n := len(o.GetRecords())
		r.check(n >= 1 && n <= 1+optrace.MaxWith, "an operation has %d records, want 1 to %d", n, 1+optrace.MaxWith)
		if r.err == nil {
			all := list(o.Records, r.record)
			t = optrace.Trace{Record: all[0], Client: r.label("client", []byte(o.Client)), With: all[1:]}
		}
		return t
	})
	return ops, r.err
}

func (r *refusal) record(m *wirepb.OpRecord) optrace.Record {
	rec := optrace.Record{ID: m.GetId(), Kind: r.shortName(m.GetKind()), Node: r.narrow16("node", m.GetNode()), Ino: m.GetIno(), StartNS: m.GetStartNs(),
		Took: time.Duration(m.GetTookNs()), Outcome: r.shortName(m.GetOutcome())}
	r.check(rec.ID != 0 && m.GetKind() != "", "record without an ID or a kind")
	r.check(m.GetTookNs() <= uint64(optrace.MaxTook), "duration of %d ns exceeds the limit of %d", m.GetTookNs(), optrace.MaxTook)
	r.check(len(m.GetStages()) <= optrace.MaxStages, "%d stages exceed the limit of %d", len(m.GetStages()), optrace.MaxStages)
	for _, s := range m.GetStages() {
		r.check(-int64(optrace.MaxTook) <= s.GetFromNs() && s.GetFromNs() <= s.GetToNs() && s.GetToNs() <= int64(optrace.MaxTook),
			"invalid stage from %d to %d ns", s.GetFromNs(), s.GetToNs())
		rec.Add(optrace.Stage{Name: r.shortName(s.GetName()), Node: r.narrow16("node", s.GetNode()), ID: s.GetId(),
			From: time.Duration(s.GetFromNs()), To: time.Duration(s.GetToNs())})
	}
	return rec
}

// shortName takes what our names are made of alone: they are shown on terminals.
func (r *refusal) shortName(s string) optrace.Name {
	r.check(len(s) <= optrace.MaxName, "name of %d bytes exceeds the limit of %d", len(s), optrace.MaxName)
	for _, c := range []byte(s) {
		r.check(c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '_', "invalid name %q", s)
	}
	return optrace.NameOf(s)
}

// SlowOfClient checks what a mount tells, of its own work alone, and is the operations in it.
func SlowOfClient(m *wirepb.Slow) ([]optrace.Trace, error) {
	ops, err := slowFromPB(m, optrace.MaxTold)
	if err != nil {
		return nil, err
	}
	r := refusal{op: "decode traces"}
	for i := range ops {
		for _, rec := range append([]optrace.Record{ops[i].Record}, ops[i].With...) {
			r.check(!rec.Served(), "a client sent a server's trace record")
		}
	}
	return ops, r.err
}
