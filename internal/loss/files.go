package loss

import (
	"cmp"
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// CheckFile returns an error if a file has lost data.
func (l *Ledger) CheckFile(i cfs.Ino) error {
	e, lost := l.file(i)
	if !lost {
		return nil
	}
	return cfs.Errorf("commit", cfs.IO, "the file has lost data: %w", cmp.Or(e.Cause, ErrEarlierProcess))
}

func (l *Ledger) file(i cfs.Ino) (Entry, bool) {
	if l.Version() == 0 {
		return Entry{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.table.get(fileKey(i)); r != nil {
		return r.Entry, true
	}
	return Entry{}, false
}

func fileKey(i cfs.Ino) Key { return Key{Scope: ScopeFile, ID: uint64(i)} }

// Incomplete reports whether a file has lost data and had never been synced, and returns its mtime
// at that time.
func (l *Ledger) Incomplete(i cfs.Ino) (mtimeNS int64, incomplete bool) {
	e, _ := l.file(i)
	return e.MtimeNS, e.Incomplete
}

// SetIncomplete sets the results of Incomplete for a file whose loss has been recorded.
func (l *Ledger) SetIncomplete(i cfs.Ino, mtimeNS int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r := l.table.get(fileKey(i)); r != nil {
		e := r.Entry
		e.MtimeNS, e.Incomplete = mtimeNS, true
		l.table.put(e)
	}
}

// Files returns the files that have lost data which may be a user's, in the order of their losses.
func (l *Ledger) Files(u cfs.User) (files []cfs.Ino) {
	if l.Version() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	mayBeUsers := func(w Writer) bool { return w.worksFor(u) }
	for _, r := range l.table.all() {
		if r.Scope == ScopeFile && slices.ContainsFunc(l.writersLocked(cfs.Ino(r.ID)), mayBeUsers) {
			files = append(files, cfs.Ino(r.ID))
		}
	}
	return files
}

// writersLocked returns the writers whose changes of an inode were lost. If none is recorded, the
// result has an unknown one.
func (l *Ledger) writersLocked(i cfs.Ino) (writers []Writer) {
	for _, r := range l.table.of(ScopeLostBy, uint64(i)) {
		writers = append(writers, r.Writer)
	}
	if len(writers) == 0 {
		return []Writer{{}}
	}
	return writers
}

// Forget ends the loss of a file that has been emptied, rewritten or deleted. The jobs that have
// lost its data stay stopped.
func (l *Ledger) Forget(i cfs.Ino) {
	if l.Version() == 0 {
		return
	}
	l.mu.Lock()
	r := l.table.get(fileKey(i))
	if r != nil {
		l.table.remove(r)
		l.table.removeAll(l.table.of(ScopeLostBy, uint64(i)))
		// A recovery copy may be all that is left of the data, so it stays listed until it is cleared.
		l.notes.drop(func(n *Note) bool { return n.Ino == i && n.Copy == "" })
	}
	l.mu.Unlock()
	if r != nil {
		l.settle(i)
	}
}

// clearInodesLocked ends the losses of the writers that match. It returns the inodes, and how many
// of them had lost data.
func (l *Ledger) clearInodesLocked(owns func(Writer) bool) (settled []cfs.Ino, files int) {
	seen := map[cfs.Ino]bool{}
	for _, r := range l.table.all() {
		i := cfs.Ino(r.ID)
		isOfInode := r.Scope == ScopeFile || r.Scope == ScopeLostBy
		if !isOfInode || seen[i] {
			continue
		}
		seen[i] = true
		file := l.table.get(fileKey(i))
		isIncomplete := file != nil && file.Incomplete
		if isIncomplete || !slices.ContainsFunc(l.writersLocked(i), owns) {
			continue
		}
		if file != nil {
			files++
		}
		l.table.remove(file)
		l.table.removeAll(l.table.of(ScopeLostBy, r.ID))
		settled = append(settled, i)
	}
	l.notes.drop(func(n *Note) bool {
		return slices.ContainsFunc(n.Writers, owns) && l.table.get(fileKey(n.Ino)) == nil
	})
	return settled, files
}

func (l *Ledger) settle(inodes ...cfs.Ino) {
	for _, i := range inodes {
		if l.OnSettled != nil {
			l.OnSettled(i)
		}
	}
}

// IncompleteFiles returns the files for which Incomplete holds, of the writers that match. owns is
// called with the ledger locked.
func (l *Ledger) IncompleteFiles(owns func(Writer) bool) (files []cfs.Ino) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.table.all() {
		if r.Incomplete && slices.ContainsFunc(l.writersLocked(cfs.Ino(r.ID)), owns) {
			files = append(files, cfs.Ino(r.ID))
		}
	}
	return files
}
