package store

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/internal/hostfs"
)

const (
	// scrubSaveInterval bounds the scrubbing that a crash causes to be repeated.
	scrubSaveInterval = 30 * time.Second
	// maxPositionBytes bounds what is read of a position file.
	maxPositionBytes = 64
)

// scrubPosition records the next segment of a device's unfinished scrub in a file. The file is only
// a hint: if it is missing or damaged, the scrub starts over.
type scrubPosition struct {
	path    string // empty if positions are not stored
	logger  *slog.Logger
	next    int
	savedAt time.Time
}

func (s *Store) newScrubPosition(d *device, logger *slog.Logger) *scrubPosition {
	p := &scrubPosition{logger: logger, savedAt: time.Now()}
	if s.cfg.ScrubDir != "" {
		p.path = filepath.Join(s.cfg.ScrubDir, d.log.Superblock().UUID.String())
	}
	return p
}

func encodeScrubPosition(segment int) []byte {
	text := fmt.Appendf(nil, "segment %d", segment)
	return fmt.Appendf(text, " %08x\n", crc32.ChecksumIEEE(text))
}

func decodeScrubPosition(b []byte) (segment int, ok bool) {
	_, err := fmt.Sscanf(string(b), "segment %d", &segment)
	if err != nil || segment < 0 || string(b) != string(encodeScrubPosition(segment)) {
		return 0, false
	}
	return segment, true
}

// load sets the position to the stored one, or to zero.
func (p *scrubPosition) load() {
	f, err := hostfs.Open(p.path)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var b []byte
	if err == nil {
		defer f.Close()
		b, err = io.ReadAll(io.LimitReader(f, maxPositionBytes))
	}
	var ok bool
	if p.next, ok = decodeScrubPosition(b); !ok {
		p.logger.Warn("the scrub position is damaged or unreadable; starting over", "path", p.path, "err", err)
	}
}

// advance notes that the segments before next have been scrubbed.
func (p *scrubPosition) advance(next int) {
	if p.next = next; time.Since(p.savedAt) >= scrubSaveInterval {
		p.save()
	}
}

// save stores the position, or removes the file if the position is zero. A failure is only logged.
func (p *scrubPosition) save() {
	if p.savedAt = time.Now(); p.path == "" {
		return
	}
	var err error
	if p.next == 0 {
		err = hostfs.Remove(p.path)
	} else if err = hostfs.Mkdir(filepath.Dir(p.path), 0o700); err == nil || errors.Is(err, fs.ErrExist) {
		err = durable.Replace(p.path, encodeScrubPosition(p.next))
	}
	if err != nil && (p.next != 0 || !errors.Is(err, fs.ErrNotExist)) {
		p.logger.Warn("cannot store the scrub position; a restart will repeat part of the scrub", "err", err)
	}
}
