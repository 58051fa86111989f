package raftmeta

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// mappedMemory is how long a client's report of a mapped file counts.
	mappedMemory = 10 * time.Minute
	// maxMappedFiles bounds the files that the leader remembers, and maxMappedNamed those in a status.
	maxMappedFiles = 1 << 14
	maxMappedNamed = 16
)

// mappedFiles finds the files whose mapped pages two clients write back without locks. The zero
// value is empty.
type mappedFiles struct {
	mu    sync.Mutex
	files map[uint64]*mappedFile
	swept time.Time
}

// mappedFile has the last two sessions that have reported a file.
type mappedFile struct {
	path           []byte
	last, previous mappedReport
}

type mappedReport struct {
	session cfs.SessionID
	client  []byte
	at      time.Time
}

// add records the files in a session's heartbeat.
func (m *mappedFiles) add(id cfs.SessionID, client string, files []*wirepb.MappedFile, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.files == nil {
		m.files = map[uint64]*mappedFile{}
	}
	if now.Sub(m.swept) > time.Minute {
		maps.DeleteFunc(m.files, func(_ uint64, f *mappedFile) bool { return now.Sub(f.last.at) > mappedMemory })
		m.swept = now
	}
	for _, reported := range files {
		f := m.files[reported.Ino]
		if f == nil && len(m.files) >= maxMappedFiles {
			continue
		} else if f == nil {
			f = &mappedFile{}
			m.files[reported.Ino] = f
		}
		if f.last.session != id {
			f.previous = f.last
		}
		f.path, f.last = loss.Text(string(reported.Path)), mappedReport{id, loss.Text(client), now}
	}
}

// shared returns the first few files that two clients have recently reported.
func (m *mappedFiles) shared(now time.Time) (files []*wirepb.MappedFile) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, i := range slices.Sorted(maps.Keys(m.files)) {
		f := m.files[i]
		if now.Sub(f.previous.at) > mappedMemory || len(files) == maxMappedNamed {
			continue
		}
		clients := [][]byte{f.previous.client, f.last.client}
		if f.previous.session > f.last.session { // The text must not change with each heartbeat.
			slices.Reverse(clients)
		}
		files = append(files, &wirepb.MappedFile{Ino: i, Path: f.path, Clients: clients})
	}
	return files
}

// redactMappedFiles is like redactLosses.
func redactMappedFiles(files []*wirepb.MappedFile, p *wire.Peer) (redacted []*wirepb.MappedFile) {
	if p != nil && p.Grant != 0 {
		return nil
	}
	for _, f := range files {
		redacted = append(redacted, &wirepb.MappedFile{Clients: f.Clients})
	}
	return redacted
}
