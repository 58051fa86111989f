package deleted

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/claudefs/claudefs/mgmt/internal/parquetfile"
)

const (
	manifestName    = "manifest.json"
	manifestVersion = 1
	// maxManifestBytes leaves room for the segments of several terabytes.
	maxManifestBytes = 64 << 20
	// maxGaps bounds the listed gaps. The oldest are joined.
	maxGaps = 100
	// joinGapsWithin is the distance up to which gaps with the same reason are one.
	joinGapsWithin = time.Hour
)

var segmentName = regexp.MustCompile(`^deleted-[0-9]{1,20}\.parquet$`)

// Gap is a time for which records may be missing.
type Gap struct {
	From   time.Time `json:"from"`
	To     time.Time `json:"to"`
	Reason string    `json:"reason"`
}

// segment is a file with consecutive records.
type segment struct {
	parquetfile.File
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`
}

// manifest is the durable state of a Log.
type manifest struct {
	Version  int       `json:"version"`
	Seq      uint64    `json:"seq"`      // the highest number that a segment has had
	Segments []segment `json:"segments"` // oldest first
	Gaps     []Gap     `json:"gaps"`     // by From
	// Next is the first log index that has not been recorded, or 0 before the first.
	Next uint64 `json:"next"`
	// Complete is a time before which all changes are recorded or in a gap.
	Complete time.Time `json:"complete"`
}

func (m manifest) clone() manifest {
	m.Segments, m.Gaps = slices.Clone(m.Segments), slices.Clone(m.Gaps)
	return m
}

func parseManifest(text []byte) (m manifest, _ error) {
	if len(text) > maxManifestBytes {
		return m, fmt.Errorf("%s is larger than %d bytes", manifestName, maxManifestBytes)
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return m, fmt.Errorf("%s: %w", manifestName, err)
	}
	if m.Version != manifestVersion {
		return m, fmt.Errorf("%s has version %d, want %d", manifestName, m.Version, manifestVersion)
	}
	for _, s := range m.Segments {
		if !segmentName.MatchString(s.Name) || s.Rows < 0 || s.Bytes < 0 {
			return m, fmt.Errorf("%s lists the invalid file %q", manifestName, s.Name)
		}
	}
	return m, nil
}

func (m *manifest) addGap(from, to time.Time, reason string) {
	g := Gap{from.UTC(), to.UTC(), reason}
	if i := slices.IndexFunc(m.Gaps, func(old Gap) bool {
		return old.Reason == reason && !from.After(old.To.Add(joinGapsWithin)) && !old.From.After(to.Add(joinGapsWithin))
	}); i >= 0 {
		g = g.join(m.Gaps[i])
		m.Gaps = slices.Delete(m.Gaps, i, i+1)
	}
	m.Gaps = append(m.Gaps, g)
	slices.SortStableFunc(m.Gaps, func(a, b Gap) int { return a.From.Compare(b.From) })
	for ; len(m.Gaps) > maxGaps; m.Gaps = m.Gaps[1:] {
		m.Gaps[1] = m.Gaps[1].join(m.Gaps[0])
	}
}

// join returns a gap that covers both.
func (g Gap) join(other Gap) Gap {
	if other.From.Before(g.From) {
		g.From = other.From
	}
	if other.To.After(g.To) {
		g.To = other.To
	}
	if other.Reason != g.Reason {
		g.Reason = "there were several gaps"
	}
	return g
}

// trim drops what has expired, and then the oldest segments until the rest fits.
func (m *manifest) trim(since time.Time, maxBytes int64) {
	m.Gaps = slices.DeleteFunc(m.Gaps, func(g Gap) bool { return g.To.Before(since) })
	m.Segments = slices.DeleteFunc(m.Segments, func(s segment) bool { return s.Last.Before(since) })
	var total int64
	for _, s := range m.Segments {
		total += s.Bytes
	}
	for ; total > maxBytes; m.Segments = m.Segments[1:] {
		total -= m.Segments[0].Bytes
		m.addGap(since, m.Segments[0].Last, "the records exceeded their size limit (cfs mgmt --deleted-size)")
	}
}
