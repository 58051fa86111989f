package events

import (
	"github.com/claudefs/claudefs/internal/backup"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// FileBackups turns the results of file backups into events. The zero value is ready for use by
// one goroutine.
type FileBackups struct {
	ended map[string]int64 // by directory; nil before the first Update
}

// Update returns an event for each result that the previous call has not seen. The first call
// returns none.
func (f *FileBackups) Update(runs backup.FileRuns) (events []*wirepb.Event) {
	ended := make(map[string]int64, len(runs))
	for _, r := range runs {
		ended[string(r.Path)] = r.EndedNS
		if f.ended == nil || r.EndedNS == 0 || r.EndedNS == f.ended[string(r.Path)] {
			continue
		}
		e, describe := &wirepb.Event{Kind: wire.EventChange}, r.DescribeBackup
		if r.Failure != "" {
			describe = r.DescribeFailure
		}
		if r.Failure != "" || r.Skipped.Count > 0 {
			e.Kind = wire.EventFailure
		}
		e.Text, e.Summary = describe()
		events = append(events, e)
	}
	f.ended = ended
	return events
}
