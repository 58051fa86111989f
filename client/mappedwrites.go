package client

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/coherence"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// mappedWritesFor is how long a file is reported after its last write-back. The kernel writes a
	// busy mapping back twice a minute, and a new leader needs the report again.
	mappedWritesFor = time.Minute
	// mappedWritesEvery is how often heartbeats repeat the report.
	mappedWritesEvery = 5 * time.Second
)

// mappedWrites tells the leader of the shared files whose mapped pages were written back without a
// lock. If another client does the same, each can revert the other's stores. The zero value is
// empty.
type mappedWrites struct {
	mu    sync.Mutex
	files map[cfs.Ino]*mappedFile
	due   time.Time // of the next report
}

type mappedFile struct {
	path    string // empty until it is found
	written time.Time
}

// noteMappedWrite is called for the write-back of a range of mapped pages.
func (n *inode) noteMappedWrite(r byteRange) {
	c, m := n.c, &n.c.mappedWrites
	if !n.racesWithOtherWriters() || c.locks.CoversWrite(n.ino, r.off, r.end) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if f := m.files[n.ino]; f != nil {
		f.written = time.Now()
		return
	}
	if len(m.files) >= loss.MaxMappedFiles {
		return
	}
	if m.files == nil {
		m.files = map[cfs.Ino]*mappedFile{}
	}
	f := &mappedFile{written: time.Now()}
	m.files[n.ino] = f
	c.wg.Go(func() {
		path := c.Path(c.ctx, n.ino)
		m.mu.Lock()
		defer m.mu.Unlock()
		f.path, m.due = path, time.Time{}
	})
}

// racesWithOtherWriters reports whether stores that are written back now may have been made while
// another client had the file open for writing.
func (n *inode) racesWithOtherWriters() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.shares.pagesDrained != nil {
		select {
		case <-n.shares.pagesDrained:
		default: // These stores precede the other client's open, which waits for them.
			return false
		}
	}
	return !n.rightsLocked().Has(coherence.KeepPages)
}

// report returns the files for a heartbeat.
func (m *mappedWrites) report(now time.Time) (files []*wirepb.MappedFile) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.files) == 0 || now.Before(m.due) {
		return nil
	}
	m.due = now.Add(mappedWritesEvery)
	maps.DeleteFunc(m.files, func(_ cfs.Ino, f *mappedFile) bool { return now.Sub(f.written) > mappedWritesFor })
	for _, i := range slices.Sorted(maps.Keys(m.files)) {
		if path := m.files[i].path; path != "" {
			files = append(files, &wirepb.MappedFile{Ino: uint64(i), Path: loss.Text(path)})
		}
	}
	return files
}
