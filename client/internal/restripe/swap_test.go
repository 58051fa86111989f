package restripe

import (
	"context"
	"reflect"
	"slices"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/session"
)

// A window with more extents than one command can name ends up as one extent for each run.
func TestSwapInSeveralCommands(t *testing.T) {
	const rows, holeAt = 3 * maxSwapExtents, 10
	var file []cfs.Extent
	for i := range uint64(rows) {
		if i != holeAt {
			file = append(file, cfs.Extent{Off: i, Len: 1, Kind: cfs.ExtentStripe, Stripe: cfs.StripeID{Counter: i}})
		}
	}
	m := &Mover{Submit: func(_ context.Context, _ *session.Session, ops ...cfs.Op) error {
		op := ops[0]
		at := slices.IndexFunc(file, func(x cfs.Extent) bool { return x.Off == op.Expect[0].Off })
		if len(op.Expect)+len(op.Extents) > maxSwapExtents || at < 0 || !reflect.DeepEqual(file[at:at+len(op.Expect)], op.Expect) {
			return cfs.E("swap", cfs.Conflict, nil)
		}
		file = slices.Replace(file, at, at+len(op.Expect), op.Extents...)
		return nil
	}}
	w := planRewrite(7, file, 0, rows, false)
	fresh := unpack(w.runs, []cfs.Extent{{Len: uint64(w.n), Kind: cfs.ExtentStripe, Stripe: cfs.StripeID{Session: 1}}})
	wantKind(t, m.swapWindow(t.Context(), nil, w, fresh, nil), cfs.KindOK)
	if len(file) != 2 || file[0].End() != holeAt || file[1].Off != holeAt+1 || file[1].StripeOff != holeAt || file[1].End() != rows {
		t.Errorf("%d extents, starting with %+v", len(file), file[:2])
	}
}
