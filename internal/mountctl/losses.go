package mountctl

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/loss"
)

const (
	// lossesBytes is the most that the number of an ioctl can express.
	lossesBytes = 1<<14 - 1
	// maxListedPathBytes lets two paths fit a reply, in base64.
	maxListedPathBytes = 4096
	// MaxListedPIDs bounds the processes that a StoppedJob names.
	MaxListedPIDs = 8
	// MaxPageItems bounds the files of one reply.
	MaxPageItems = 256
	// maxListed bounds the items that a reader accepts.
	maxListed = 1 << 20
)

// LossAction is what a request of LossesCommand asks for.
type LossAction uint32

// The actions. Each applies to the losses of the caller's user, to all for root, and to those of
// its own job for a caller in a container.
const (
	ListStoppedJobs LossAction = iota
	ListLostFiles
	ClearLosses
	// ClearJob is ClearLosses for the caller's own job alone.
	ClearJob
	lossActions
)

// LossRequest is the request of LossesCommand.
type LossRequest struct {
	Action LossAction
	// Skip is the number of items that earlier replies have listed.
	Skip uint32
}

// DecodeLossRequest decodes a request.
func DecodeLossRequest(b []byte) (q LossRequest, err error) {
	if _, err := binary.Decode(b, binary.NativeEndian, &q); err != nil || q.Action >= lossActions {
		return LossRequest{}, cfs.Errorf("losses", cfs.Invalid, "unknown action %d in a request of %d bytes", q.Action, len(b))
	}
	return q, nil
}

// LossPage is the reply of LossesCommand: a 32-bit length, and this in JSON.
type LossPage struct {
	Jobs  []StoppedJob `json:",omitempty"`
	Files []LostFile   `json:",omitempty"`
	// More is set if further items did not fit.
	More bool `json:",omitzero"`
	// Omitted is set if the mount has lost more files than it remembers.
	Omitted bool    `json:",omitzero"`
	Cleared Cleared `json:",omitzero"`
}

// StoppedJob is a job that has lost a change, and is still running or has passed its stop on.
type StoppedJob struct {
	Kind loss.JobKind
	// Name is as in Stats, or empty if it is unknown.
	Name  loss.Path
	User  cfs.User
	Since time.Time
	// Processes counts those that the daemon can see, and PIDs has the first.
	Processes int
	PIDs      []uint32
	// PassedOn is set if the job has ended, and its user is stopped instead. OnlyVolumes is set if
	// that holds only in the volumes that have lost changes.
	PassedOn, OnlyVolumes bool `json:",omitzero"`
}

// LostFile is a file or a name that has lost a change.
type LostFile struct {
	// Path starts at the mount's root. Without a leading slash, its start is unknown.
	Path loss.Path
	// Copy is its recovery file on the daemon's machine, or empty.
	Copy loss.Path
	// Refused is set while its fsync, rename and link fail, and Incomplete while its reads do too.
	Refused, Incomplete bool
	// OnlyIfMapped is as in loss.Note.
	OnlyIfMapped bool `json:",omitzero"`
}

// Cleared counts what a request has freed.
type Cleared struct{ Jobs, Files int }

// Encode writes the reply, with as many items after the first skip as fit.
func (p LossPage) Encode(b []byte, skip uint32) error {
	const frame = 4 + 128 // the length, and the fields other than the items
	room := len(b) - frame
	fits := func(item any) bool {
		text, err := json.Marshal(item)
		room -= len(text) + len(",")
		p.More = err != nil || room < 0
		return !p.More
	}
	jobs, files := p.Jobs[min(int(skip), len(p.Jobs)):], p.Files[min(int(skip), len(p.Files)):]
	p.Jobs, p.Files = nil, nil
	for i := 0; i < len(jobs) && fits(jobs[i]); i++ {
		p.Jobs = append(p.Jobs, jobs[i])
	}
	for _, f := range files {
		f.Path, f.Copy = shortened(f.Path), shortened(f.Copy)
		if !fits(f) || len(p.Files) == MaxPageItems {
			p.More = true
			break
		}
		p.Files = append(p.Files, f)
	}
	text, err := json.Marshal(p)
	if err == nil {
		binary.NativeEndian.PutUint32(b, uint32(copy(b[4:], text)))
	}
	return err
}

// shortened keeps the end of a path that is too long for any system call.
func shortened(p loss.Path) loss.Path {
	if len(p) <= maxListedPathBytes {
		return p
	}
	return "..." + p[len(p)-maxListedPathBytes+len("..."):]
}

// DecodeLossPage decodes a reply.
func DecodeLossPage(b []byte) (p LossPage, err error) {
	if len(b) < 4 || int64(binary.NativeEndian.Uint32(b)) > int64(len(b)-4) {
		return p, cfs.Errorf("losses", cfs.Invalid, "the reply's length exceeds its %d bytes", len(b))
	}
	if err := json.Unmarshal(b[4:][:binary.NativeEndian.Uint32(b)], &p); err != nil {
		return LossPage{}, cfs.E("losses", cfs.Invalid, err)
	}
	return p, nil
}

// Losses carries out an action on the mount of an open directory, and returns the items of all
// pages. It fails like ReadInfo.
func Losses(dir *os.File, action LossAction) (all LossPage, err error) {
	b := make([]byte, lossesBytes)
	for {
		listed := len(all.Jobs) + len(all.Files)
		// b is long enough.
		_, _ = binary.Encode(b, binary.NativeEndian, LossRequest{action, uint32(listed)})
		if err := ioctl(dir, LossesCommand, b); err != nil {
			return LossPage{}, err
		}
		p, err := DecodeLossPage(b)
		if err != nil {
			return LossPage{}, err
		}
		all.Jobs, all.Files = append(all.Jobs, p.Jobs...), append(all.Files, p.Files...)
		all.Omitted, all.Cleared = p.Omitted, p.Cleared
		if madeProgress := len(p.Jobs)+len(p.Files) > 0; !p.More || !madeProgress || listed > maxListed {
			return all, nil
		}
	}
}
