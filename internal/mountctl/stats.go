package mountctl

import (
	"bytes"
	"encoding/binary"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/top"
)

const statsBytes = 48 + top.MaxJobName

// Stats is the request and the reply of StatsCommand. The caller may set Job.
type Stats struct {
	Job   string
	Since time.Time
	top.JobCounts
}

type statsLayout struct {
	SinceNS int64
	Counts  top.JobCounts
	Job     [top.MaxJobName]byte
}

// Encode writes the request or the reply.
func (s Stats) Encode(b []byte) {
	l := statsLayout{SinceNS: s.Since.UnixNano(), Counts: s.JobCounts}
	copy(l.Job[:], s.Job)
	_, _ = binary.Encode(b, binary.NativeEndian, l) // The command's size makes b long enough.
}

// DecodeStats decodes the request or the reply.
func DecodeStats(b []byte) (Stats, error) {
	var l statsLayout
	if _, err := binary.Decode(b, binary.NativeEndian, &l); err != nil {
		return Stats{}, cfs.Errorf("stats", cfs.Invalid, "the request has %d bytes, want %d", len(b), statsBytes)
	}
	job, _, _ := bytes.Cut(l.Job[:], []byte{0})
	return Stats{string(job), time.Unix(0, l.SinceNS), l.Counts}, nil
}

// ReadStats returns the totals of a job on the mount of an open directory, or those of the caller's
// own if job is empty. It fails like ReadInfo, with EPERM for another user's job, with ENOENT for
// an unknown one, and with ESRCH if the daemon cannot see the caller.
func ReadStats(dir *os.File, job string) (Stats, error) {
	b := make([]byte, statsBytes)
	Stats{Job: job}.Encode(b)
	if err := ioctl(dir, StatsCommand, b); err != nil {
		return Stats{}, err
	}
	return DecodeStats(b)
}
