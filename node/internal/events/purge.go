package events

import (
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// purgeEvent returns the event for the report of a purge, which is true even if the leader could
// not store it. It returns nil for a report that is invalid, or that will be sent again.
func purgeEvent(m *wirepb.Use, caller string, err error) *wirepb.Event {
	if kind := cfs.KindOf(err); kind == cfs.NotLeader || kind == cfs.BadRequest {
		return nil
	}
	stage := strings.ToLower(m.Report.GetStage().String())
	return &wirepb.Event{
		Kind: wire.EventCommand, Caller: caller, Dir: m.Dir, Summary: "volume purge " + stage,
		Text: fmt.Sprintf("volume purge %s: %s", stage, printable.Escape(string(m.Report.GetText()))),
	}
}
