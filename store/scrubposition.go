package store

import (
	"fmt"
	"hash/crc32"
	"log/slog"
	"time"
)

// scrubPosition records the next segment of a device's unfinished scrub in a file. The file is only
// a hint: if it is missing or damaged, the scrub starts over.
type scrubPosition struct {
	file    hintFile
	logger  *slog.Logger
	next    int
	savedAt time.Time
}

func (s *Store) newScrubPosition(d *device, logger *slog.Logger) *scrubPosition {
	return &scrubPosition{file: s.hintFile(d.log, ""), logger: logger, savedAt: time.Now()}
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
	b, found, err := p.file.read()
	if !found {
		return
	}
	var ok bool
	if p.next, ok = decodeScrubPosition(b); !ok {
		p.logger.Warn("the scrub position is damaged or unreadable; starting over", "path", string(p.file), "err", err)
	}
}

// advance notes that the segments before next have been scrubbed.
func (p *scrubPosition) advance(next int) {
	if p.next = next; time.Since(p.savedAt) >= positionSaveInterval {
		p.save()
	}
}

// save stores the position, or removes the file if the position is zero. A failure is only logged.
func (p *scrubPosition) save() {
	var content []byte
	if p.savedAt = time.Now(); p.next != 0 {
		content = encodeScrubPosition(p.next)
	}
	if err := p.file.write(content); err != nil {
		p.logger.Warn("cannot store the scrub position; a restart will repeat part of the scrub", "err", err)
	}
}
