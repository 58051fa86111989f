package dirty

import "slices"

// Drop removes all chunks and all attribute changes that are not in a commit. cause is reported as
// a loss. It is nil if the file is deleted, so that nothing is lost.
func (f *File) Drop(env Env, cause error) {
	f.attrs.dropPending()
	f.remove(env, func(*Chunk) bool { return true }, cause)
}

// EndSession loses the changes of a session that has ended. The chunks of its successor stay.
func (f *File) EndSession(env Env, ended Session, cause error) {
	ofEnded := func(k *Chunk) bool { return k.key.Session == ended }
	// Attribute changes are deferred under the exclusive lease, which has ended with the session.
	if f.HasAttrs() || slices.ContainsFunc(f.chunks, ofEnded) {
		f.remove(env, ofEnded, cause)
	}
	f.attrs.dropPending()
}

// Acknowledge records that a request's write has succeeded. Its data is accepted from now on, so it
// must no longer be dropped with the request.
func (f *File) Acknowledge(r *Request) {
	for _, k := range f.chunks[f.countUpTo(r.afterSeq):f.countUpTo(r.lastSeq)] {
		if k.key.Request == r {
			k.key.Request = nil
		}
	}
}

// Abandon drops the data of a request whose write returns an error.
func (f *File) Abandon(env Env, r *Request) {
	// A commit in flight may still take effect. The caller withdraws it, and Finish drops its chunks.
	f.remove(env, func(k *Chunk) bool { return k.key.Request == r && k.state != committing }, nil)
}

// remove takes the chunks that match out of the file. If cause is not nil, it reports a loss, even
// if none matches: its callers use that for attribute changes.
func (f *File) remove(env Env, matches func(*Chunk) bool, cause error) {
	f.chunks = slices.DeleteFunc(f.chunks, func(k *Chunk) bool {
		if !matches(k) {
			return false
		}
		f.index = nil
		if cause != nil {
			env.Salvage(k, cause)
		}
		switch k.state {
		case open:
			f.open--
			env.Free(k)
		case stored:
			env.Free(k)
		default:
			// Sealed or Committing -> Dropped. Its put, or a commit with an inline extent, is still
			// reading the buffer. Freeing it now would let another write overwrite those bytes.
			k.state = dropped
		}
		return true
	})
	if cause != nil {
		env.Lose(cause)
	}
}

// removeCommitted frees the live chunks of a commit that has taken effect, which are the oldest.
// Unlike remove, it does not look at the others.
func (f *File) removeCommitted(env Env, live []*Chunk) {
	if f.index != nil && f.index.count <= len(live) {
		f.index = nil
	}
	for _, k := range live {
		if f.index != nil {
			f.index.removeOldest(k)
		}
		env.Free(k)
	}
	clear(f.chunks[:len(live)])
	if len(live) == len(f.chunks) {
		f.chunks = f.chunks[:0] // The next write needs no allocation.
	} else {
		f.chunks = f.chunks[len(live):]
	}
}
