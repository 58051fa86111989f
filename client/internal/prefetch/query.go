package prefetch

import (
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client/internal/metacache"
)

// PageEntries is the number of entries that a listing fetches at a time.
const PageEntries = 1024

// Kind says what a Query fetches.
type Kind uint8

const (
	// Attrs fetches the entries in Names, or else Limit entries after a position, with their
	// attributes. It recalls other clients' leases on the closed files among them.
	Attrs Kind = iota
	// Opens opens Limit files after a position, except those that another client has leased.
	Opens
	// Count fetches the first page of Dir without attributes, unless its listing is cached.
	Count
	// List reads the first page of Dir in the order of After, as a program's listing would.
	List
	// Acquire requests the exclusive leases of those of Dirs that no other client is using.
	Acquire
)

// Query is a request to the leader. The caller must pass each to Prefetcher.Answered, even if it
// fails or is not sent.
type Query struct {
	Kind  Kind
	Dir   cfs.Ino
	After metacache.Pos
	Limit int
	Names []string
	Dirs  []Candidate

	// answered is the strategy's next step. It runs under Prefetcher.mu.
	answered func(r Result, now int64) []*Query
}

// Candidate is a directory that a program is expected to empty.
type Candidate struct {
	Ino     cfs.Ino
	CtimeNS int64 // as of its listing, or 0 if that came from the cache
}

// Result is the outcome of a Query. It is zero after a failure.
type Result struct {
	Page        *metacache.Page
	Leased      bool      // the cache keeps the page
	InlineBytes uint64    // of the opened files
	Acquired    []cfs.Ino // the directories whose leases were granted
}
