package loss

import (
	"slices"

	"github.com/claudefs/claudefs/cfs"
)

// upgrade translates the entries of releases 0.4.0 and 0.5.0, which reported a loss once to each
// job, and kept its entries for ever. This release's entries pass unchanged.
//
//	entry                              becomes
//	a control group that lost a file   a stop
//	an unknown writer that lost one    a stop, unless some job has had the error
//	a file that lost data              itself, unless it is complete and some job has had the error
//	any other of the retired scopes    nothing
func upgrade(entries []Entry) (upgraded []Entry) {
	var lastTold uint64
	for _, e := range entries {
		if e.Scope == scopeTold {
			lastTold = max(lastTold, e.Serial)
		}
	}
	// Release 0.5.0 has an entry for each writer. Release 0.4.0 has only one for all directories.
	hasWriters := slices.ContainsFunc(entries, func(e Entry) bool { return e.Scope == scopeWriter })
	for _, e := range entries {
		wasSeen := len(e.Seen) > 0
		e.Seen = nil
		switch e.Scope {
		case ScopeNames, ScopeStop, ScopeLostBy, ScopeFreed:
		case ScopeFile:
			isOfNames := e.User != cfs.AnyUser
			if isSettled := wasSeen && !e.Incomplete; isSettled || isOfNames {
				continue
			}
		case scopeWriter, scopeDir:
			standsForWriters := e.ID == 0 && e.User == cfs.AnyUser && !hasWriters
			if e.Scope == scopeDir && !standsForWriters {
				continue
			}
			wasTold := wasSeen || lastTold != 0 && lastTold >= e.Serial
			if e.ID == 0 && wasTold {
				continue
			}
			e.Key = Key{Scope: ScopeStop, Writer: Writer{User: e.User, Group: uint32(e.ID)}}
		default:
			continue
		}
		upgraded = append(upgraded, e)
	}
	return upgraded
}
