package handover

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/fuse/filecache"
	"github.com/claudefs/claudefs/fuse/internal/kernel"
)

const (
	// Each recovery starts a new generation of handle numbers at this bit.
	generationShift = 44
	// maxReopening bounds the files that a recovery opens at once.
	maxReopening = 64
)

// Mount is a State with the files that its records refer to.
type Mount struct {
	*State
	// Handles has the client's files for each record in State.Files. File is nil for a lost handle.
	Handles []struct{ File, Other *client.File }
	// Writers has the client's file, or nil, for each record in State.Pins.
	Writers []*client.File
	// PinFiles has each pin's backing file, followed by its shadow if it has one.
	PinFiles []*os.File
}

func newMount(s *State, pinFiles []*os.File) *Mount {
	return &Mount{s, make([]struct{ File, Other *client.File }, len(s.Files)), make([]*client.File, len(s.Pins)), pinFiles}
}

// Reopen reopens the files of s in a client that has resumed the old session. files are the
// descriptors that came with s, of which the first is the connection.
func (s *State) Reopen(ctx context.Context, c *client.Client, files []*os.File) (_ *Mount, err error) {
	if want := s.descriptors(); len(files) != want {
		return nil, cfs.Errorf(stateOp, cfs.Invalid, "has %d descriptors, want %d", len(files), want)
	}
	reopen := func(r ClientFile) (f *client.File) {
		if err != nil || r.Ino == 0 || r.OpenedNS == lostOpenedNS {
			return nil
		}
		if f, err = c.Reopen(ctx, r.state()); err != nil {
			err = cfs.E(fmt.Sprintf("reopen inode %d", uint64(r.Ino)), cfs.KindOf(err), err)
		}
		return f
	}
	m := newMount(s, files[1:])
	for i, r := range s.Files {
		m.Handles[i].File, m.Handles[i].Other = reopen(r.File), reopen(r.Other)
	}
	for i, r := range s.Pins {
		m.Writers[i] = reopen(r.Writer)
	}
	return m, err
}

// Recovery is the result of Snapshot.Recover.
type Recovery struct {
	*Mount
	// Lost is the number of lost handles.
	Lost int
	// UnusedBacking has the backing IDs of the pins that were not recovered.
	UnusedBacking []int32
}

// Predates reports whether the handle number fh is from before the last recovery. last is the
// highest number so far.
func Predates(fh, last uint64) bool { return fh>>generationShift < last>>generationShift }

// Recover opens the logged files in a client with a new session. cache may be nil.
func (s *Snapshot) Recover(ctx context.Context, c *client.Client, cache *filecache.Cache) (*Recovery, error) {
	state, r := s.base, &Recovery{}
	state.LastFile = (state.LastFile>>generationShift + 1) << generationShift
	state.LastDir = state.LastFile
	var pinFiles []*os.File
	pinned := map[cfs.Ino]bool{} // false if the pin's file has changed or left the cache
	for _, rec := range s.records {
		if _, seen := pinned[rec.Ino]; rec.Kind != kindPin || cache == nil || seen {
			continue
		}
		f, key := cache.Find(rec.Ino, rec.ID)
		if pinned[rec.Ino] = f != nil; f != nil {
			pinFiles, state.Pins = append(pinFiles, f), append(state.Pins, Pin{Key: key, BackingID: int32(rec.Arg)})
		} else {
			r.UnusedBacking = append(r.UnusedBacking, int32(rec.Arg))
		}
	}
	handles := slices.DeleteFunc(slices.Clone(s.records), func(rec record) bool { return rec.Kind != kindHandle })
	state.Files = make([]File, len(handles))
	r.Mount = newMount(state, pinFiles)
	var reopened atomic.Int64
	var g errgroup.Group
	g.SetLimit(maxReopening)
	for i, rec := range handles {
		now, f := time.Now().UnixNano(), &state.Files[i]
		*f = File{Handle: rec.ID, File: ClientFile{Ino: rec.Ino}, OpenedNS: now, NamesNS: now, Flags: rec.Arg, Mode: rec.Mode}
		if f.Write = rec.Arg&unix.O_ACCMODE != unix.O_RDONLY; rec.Mode.Backed() && !pinned[rec.Ino] {
			f.Mode = kernel.IOCached // This keeps the inode from being pinned to another file.
		}
		if rec.Marked || f.Write && (rec.Mode.Backed() || !s.Committed) {
			continue
		}
		g.Go(func() error {
			if f, err := c.Open(ctx, rec.Ino, int(rec.Arg)); err == nil { // It may have been deleted.
				r.Handles[i].File = f
				reopened.Add(1)
			}
			return ctx.Err()
		})
	}
	err := g.Wait()
	r.Lost = len(handles) - int(reopened.Load())
	return r, err
}
