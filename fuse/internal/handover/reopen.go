package handover

import (
	"context"
	"fmt"
	"os"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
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
