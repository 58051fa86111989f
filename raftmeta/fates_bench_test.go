package raftmeta

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/raftmeta/fsm"
	"github.com/claudefs/claudefs/raftmeta/kv"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// BenchmarkFates measures the leader's time for each shard of a reclaim pass.
func BenchmarkFates(b *testing.B) {
	store, err := kv.OpenPebble(b.TempDir(), kv.Options{})
	if err != nil {
		b.Fatal(err)
	}
	defer store.Close()
	batch, q := store.NewBatch(), &cfs.Query{Kind: cfs.QueryFates}
	for i := range uint64(cfs.MaxFates) {
		q.Stripes = append(q.Stripes, cfs.StripeRef{PG: 1, Stripe: cfs.StripeID{Session: 1, Counter: i}})
		key := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{'S', 0, 0, 0, 1}, 1), i)
		err = errors.Join(err, batch.Set(key, make([]byte, 24)))
	}
	request, marshalErr := proto.Marshal(wire.QueryToPB(q))
	if err := errors.Join(err, marshalErr, batch.Commit(), batch.Close(), store.Flush()); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		var m wirepb.Query
		err := proto.Unmarshal(request, &m)
		q, decodeErr := wire.QueryFromPB(&m)
		v := store.View()
		a, readErr := fsm.Read(v, q)
		_, marshalErr := proto.Marshal(wire.AnswerToPB(a))
		if err := errors.Join(err, decodeErr, readErr, marshalErr, v.Close()); err != nil || a.Fates[0] != cfs.FateLive {
			b.Fatal(a.Fates[0], err)
		}
	}
	page := b.Elapsed()/time.Duration(b.N) + pageOverhead
	b.ReportMetric(float64(page)/cfs.MaxFates, "ns/shard")
}
