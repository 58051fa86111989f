package store

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"log/slog"
	"sync"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/nvme"
)

// scanFileHeader begins a file of scanPositions, and has the version of its format.
const scanFileHeader = "claudefs-scans 1\n"

// scanPositions is where a device's unfinished scans resume. The zero value starts them over.
type scanPositions struct {
	// Reclaim has audited the shards up to Audited, or has audited all and deleted the dead ones up to
	// Deleted.
	Audited, Deleted nvme.Key
	// The scan for missing shards continues in WalkGroup, after WalkStripe.
	WalkGroup  cfs.PGID
	WalkStripe cfs.StripeID
	// Missed is how many entries the delete feed has dropped that the device never saw, since the
	// start of the last complete reclaim. MissedTo is the position of the last of them.
	Missed, MissedTo uint64
}

func (p scanPositions) encode() []byte {
	b, _ := binary.Append([]byte(scanFileHeader), binary.LittleEndian, p) // p has a fixed size.
	return binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

func decodeScanPositions(b []byte) (p scanPositions, ok bool) {
	_, err := binary.Decode(bytes.TrimPrefix(b, []byte(scanFileHeader)), binary.LittleEndian, &p)
	if err != nil || !bytes.Equal(b, p.encode()) {
		return scanPositions{}, false
	}
	return p, true
}

// scanState keeps a device's scanPositions in a file. It is safe for concurrent use.
type scanState struct {
	file   hintFile
	logger *slog.Logger

	mu      sync.Mutex
	now     scanPositions
	stored  scanPositions
	savedAt time.Time
	saving  chan struct{} // one token
}

func (s *Store) loadScanState(id cfs.DeviceID, log *nvme.Log) *scanState {
	st := &scanState{file: s.hintFile(log, ".scans"), logger: s.cfg.Logger.With("device", id.String()), savedAt: time.Now(), saving: make(chan struct{}, 1)}
	if b, found, err := st.file.read(); found {
		var ok bool
		if st.now, ok = decodeScanPositions(b); !ok {
			st.logger.Warn("the scan positions are damaged or unreadable; starting over", "path", string(st.file), "err", err)
		}
	}
	st.stored = st.now
	return st
}

func (st *scanState) get() scanPositions {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.now
}

// advance changes the positions, and stores them from time to time.
func (st *scanState) advance(change func(*scanPositions)) {
	st.mu.Lock()
	change(&st.now)
	due := time.Since(st.savedAt) >= positionSaveInterval
	st.mu.Unlock()
	if due {
		st.save()
	}
}

// save stores the positions if they have changed. A failure is only logged.
func (st *scanState) save() {
	st.saving <- struct{}{}
	defer func() { <-st.saving }()
	st.mu.Lock()
	now, changed := st.now, st.now != st.stored
	st.stored, st.savedAt = now, time.Now()
	st.mu.Unlock()
	if !changed {
		return
	}
	var content []byte
	if now != (scanPositions{}) {
		content = now.encode()
	}
	if err := st.file.write(content); err != nil {
		st.logger.Warn("cannot store the scan positions; a restart will repeat part of the scans", "err", err)
	}
}

// restartTimer begins a scan, so that a short one writes no file.
func (st *scanState) restartTimer() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.now == (scanPositions{}) {
		st.savedAt = time.Now()
	}
}
