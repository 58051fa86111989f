package kernelcache

import (
	"time"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// EntryTTL bounds the timeout of a directory entry.
	EntryTTL = 180 * time.Millisecond
	// MaxEntryLife is how long after its reply an entry can be trusted. A recall may have to wait
	// that long.
	MaxEntryLife = MaxReplyDelay + EntryTTL + kernelTick
	// kernelTick is the coarsest resolution of the kernel's timeouts.
	kernelTick = 10 * time.Millisecond
	// The entries of a directory are not cached for pauseAfterChange after another client's change,
	// and for contendedFor if that client had to wait.
	pauseAfterChange = time.Second
	contendedFor     = 10 * time.Second
	// maxEntries bounds the entries of each shard. Further ones are not cached.
	maxEntries = 32 << 10
)

// Entry is a directory entry, present or absent, that the kernel may have cached.
type Entry struct {
	replies Replies
	// renewing has those of the replies that the kernel may store without the directory's lock.
	renewing Replies
	// removal is the reply that drops the entry, or nil.
	removal *Reply
}

// NamedEntry is an Entry with its place.
type NamedEntry struct {
	Entry
	Dir  cfs.Ino
	Name string
}

// Replies returns the replies that the entry's timeout depends on.
func (e Entry) Replies() Replies { return e.replies }

// Renewing returns the replies that can renew the entry after INVAL_ENTRY. That notification waits
// for the directory's lock, and so for the other replies.
func (e Entry) Renewing() Replies { return e.renewing }

// Expires returns when the kernel stops trusting the entry, as far as that is known now.
func (e Entry) Expires(now time.Duration) time.Duration {
	timeout := e.replies.Settles(now) + EntryTTL + kernelTick
	if e.removal != nil {
		// The timeout still applies, so a wait ends even if the removal's own request is waiting.
		return min(timeout, e.removal.settles(now))
	}
	return timeout
}

// Entry returns an entry of the directory, and reports whether the kernel may trust it.
func (n *Record) Entry(name string) (Entry, bool) {
	if n.timed == nil {
		return Entry{}, false
	}
	e, ok := n.timed.entries[name]
	return e, ok && n.now < e.Expires(n.now)
}

// GrantEntry records that a reply is about to give an entry a timeout. It reports whether it may.
// The caller checks the lease afterwards, so that a recall finds the grant. unlocked is set if the
// kernel may store the reply without the directory's lock.
func (n *Record) GrantEntry(name string, r *Reply, unlocked bool) bool {
	if n.shard.entries >= maxEntries || n.timed != nil && n.now < n.timed.contended {
		return false
	}
	e := Entry{replies: Replies{last: r}}
	if unlocked {
		e.renewing = e.replies
	}
	n.AddEntry(name, e)
	return true
}

// AddEntry makes an entry last at least as long as e. A rename moves an entry with its timeout.
func (n *Record) AddEntry(name string, e Entry) {
	if old, ok := n.Entry(name); ok {
		e.replies = e.replies.union(old.replies, n.now)
		e.renewing = e.renewing.union(old.renewing, n.now)
		e.removal = nil
	}
	t := n.timeouts()
	if t.entries == nil {
		t.entries = map[string]Entry{}
	}
	before := len(t.entries)
	t.entries[name] = e
	n.shard.entries += len(t.entries) - before
}

// RemoveEntry records that the kernel drops an entry when r takes effect.
func (n *Record) RemoveEntry(name string, r *Reply) {
	if e, ok := n.Entry(name); ok {
		e.removal = r
		n.timed.entries[name] = e
	}
}

// HasEntries reports whether the kernel may have had an entry of the directory lately.
func (n *Record) HasEntries() bool { return n.timed != nil && len(n.timed.entries) > 0 }

// Entries returns the entries of the directory that the kernel may trust.
func (n *Record) Entries() []NamedEntry {
	if n.timed == nil {
		return nil
	}
	return n.timed.appendEntries(nil, n.now)
}

// Entries returns all entries that the kernel may trust.
func (t *Table) Entries(now time.Duration) (all []NamedEntry) {
	t.eachTimed(func(part *timed) { all = part.appendEntries(all, now) })
	return all
}

func (t *timed) appendEntries(list []NamedEntry, now time.Duration) []NamedEntry {
	for name, e := range t.entries {
		if now < e.Expires(now) {
			list = append(list, NamedEntry{e, t.ino, name})
		}
	}
	return list
}

// Changing records that another client changes the directory. hadEntries is set if that needs
// cached entries to expire. No more are then cached until the changes pause, because a recall can
// wait MaxReplyDelay for an entry that the kernel is renewing.
func (n *Record) Changing(hadEntries bool) {
	if hadEntries || n.timed != nil && n.now < n.timed.contended {
		t := n.timeouts()
		t.contended = max(t.contended, n.now+pauseAfterChange)
	}
}

// Contend records that another client has had to wait for the directory's entries. They are not
// cached for a while, so that its next changes do not wait.
func (n *Record) Contend() { n.timeouts().contended = n.now + contendedFor }
