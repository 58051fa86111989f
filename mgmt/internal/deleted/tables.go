package deleted

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/internal/queryproto"
	"github.com/claudefs/claudefs/mgmt/internal/index"
)

// Tables is what cfs-query needs for its views of the records. The zero value gives no access.
type Tables struct {
	Files       []*os.File
	Description *queryproto.Deleted
}

// Close closes the files.
func (t *Tables) Close() { closeAll(t.Files) }

// OpenTables returns the current records and snapshots.
func (l *Log) OpenTables(ctx context.Context, cluster *admin.Client) (*Tables, error) {
	snapshots, err := listSnapshots(ctx, cluster)
	if err != nil {
		return nil, err
	}
	scratch, err := cluster.ScratchVolumes(ctx)
	if err != nil {
		return nil, err
	}
	d := &queryproto.Deleted{Since: time.Now().Add(-Retention)}
	v, err := l.open(d.Since)
	if err != nil {
		return nil, err
	}
	prefix := func(dir string) string { return index.Text(strings.TrimSuffix(dir, "/") + "/") }
	for _, s := range snapshots {
		if strings.HasPrefix(s.Name, "-") { // SQL could not add a flag to its command.
			continue
		}
		described := queryproto.Snapshot{ID: s.ID, Name: index.Text(snapshotPath(&s)), Prefix: prefix(s.Path), Created: s.Created, Restore: restorePrefix(&s, "")}
		for _, dir := range scratch.LeftOutOf(&s) {
			described.LeftOut = append(described.LeftOut, prefix(dir))
		}
		d.Snapshots = append(d.Snapshots, described)
	}
	for _, g := range v.gaps {
		d.Gaps = append(d.Gaps, queryproto.Gap(g))
	}
	d.Files = len(v.files)
	return &Tables{v.files, d}, nil
}
