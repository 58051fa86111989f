package dirty

import (
	"slices"
	"time"
)

// Seal ends the writes to the chunks up to a mark. If attrs is set, it also makes the pending
// attribute changes due. current is the client's session.
//
// It returns the chunks that it has sealed. The caller must put each one that NeedsPut, and must
// not change or keep the slice.
func (f *File) Seal(upTo Mark, attrs bool, current Session) []*Chunk {
	a := &f.attrs
	a.due = a.pending.mask != 0 && (attrs || a.due)
	if a.due {
		// The changes go with the last chunk before them, so they would wait for an open one.
		upTo.seq = max(upTo.seq, a.afterSeq)
	}
	// Commits go in order, so sealing a chunk without the older ones would gain nothing.
	open := f.Open()
	n := 0
	for ; n < len(open) && open[n].seq <= upTo.seq; n++ {
		k := open[n]
		// Open -> Sealed.
		k.state = sealed
		if k.borrowed != nil && k.key.Session == current {
			// Open -> Stored: the commit can name the stripes that hold these bytes already. A chunk of
			// an ended session goes to its put instead, which reports the loss.
			k.state, k.extents = stored, k.borrowed
		}
	}
	f.open -= n
	return open[:n]
}

// OlderThan returns the arguments with which Seal takes what was accepted before a time.
func (f *File) OlderThan(t time.Time) (upTo Mark, attrs bool) {
	for _, k := range f.Open() {
		if k.born.Before(t) {
			upTo = k.Mark()
		}
	}
	return upTo, f.attrs.since.Before(t)
}

// Ranged returns the mark with which Seal takes the chunks that were written under range leases.
func (f *File) Ranged() (upTo Mark) {
	for _, k := range f.Open() {
		if k.key.Mode.ranged() {
			upTo = k.Mark()
		}
	}
	return upTo
}

// PutDone ends the put of some chunks. If err is nil, each has its location. Otherwise they are
// lost. PutDone reports whether any of them was still part of the file, and may reorder the slice.
func (f *File) PutDone(env Env, chunks []*Chunk, err error) bool {
	// Sealed -> Stored, or Dropped -> freed.
	live := takeBack(env, chunks)
	if len(live) > 0 && err != nil {
		// The caller has retried for as long as that made sense. Later chunks do not depend on these,
		// so they stay, and leave a hole as after a failed write-back on a local disk.
		f.remove(env, func(k *Chunk) bool { return slices.Contains(live, k) }, err)
	}
	return len(live) > 0
}

// takeBack ends the use of chunks by a put or a commit. It frees those that were dropped meanwhile,
// and returns the others as stored, at the start of the slice.
func takeBack(env Env, chunks []*Chunk) (live []*Chunk) {
	live = chunks[:0]
	for _, k := range chunks {
		if k.state == dropped {
			// Whatever dropped it has reported the loss, if there was one.
			env.Free(k)
			continue
		}
		k.state = stored
		live = append(live, k)
	}
	return live
}
