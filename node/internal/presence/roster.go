package presence

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

const (
	// maxParts bounds a roster. Clients are added only below maxClients, to leave room for gateways.
	maxParts   = maxClients + 1024
	maxClients = 4096
	// managementSilence outlasts a poll that waits for a server that hangs.
	managementSilence = 30 * time.Second
	// clientMemory is how long a vanished client is listed. Other parts stay until Forget.
	clientMemory = time.Hour
)

// Roster lists the parts that have run and have not stopped cleanly.
type Roster struct {
	mu      sync.Mutex
	version uint64
	parts   map[PartID]*partState
}

type partState struct {
	seen       time.Time // zero if only an earlier leader has seen the part
	vanishedNS int64
}

// Update applies sightings, and finds the parts that have vanished. Silence before listeningSince
// does not count. It calls record for each event.
func (r *Roster) Update(seen map[PartID]Sighting, listeningSince, now time.Time, record func(kind, format string, args ...any)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.parts == nil {
		r.parts = map[PartID]*partState{}
	}
	changed := func(id PartID, kind, what string, routine bool) {
		if r.version++; id.Kind != wire.PartClient {
			record(kind, "%s %s %s", id.Kind, id.Name, what)
		} else if !routine {
			record(wire.EventClient, "%s %s %s", id.Kind, id.Name, what)
		}
	}
	for id, s := range seen {
		switch p := r.parts[id]; {
		case p == nil && (s.Stopped || len(r.parts) >= maxParts || id.Kind == wire.PartClient && len(r.parts) >= maxClients):
		case p == nil:
			r.parts[id] = &partState{seen: s.At}
			changed(id, wire.EventChange, "has started", true)
		case s.Stopped:
			delete(r.parts, id)
			changed(id, wire.EventChange, "has stopped", true)
		case p.vanishedNS != 0:
			*p = partState{seen: s.At}
			changed(id, wire.EventChange, "has returned", false)
		default:
			p.seen = s.At
		}
	}
	for id, p := range r.parts {
		limit, silence := silentAfter, min(now.Sub(p.seen), now.Sub(listeningSince))
		if id.Kind == wire.PartManagement {
			limit = managementSilence
		}
		switch {
		case p.vanishedNS == 0 && silence > limit:
			p.vanishedNS = now.Add(-silence).UnixNano()
			changed(id, wire.EventFailure, "has vanished", false)
		case p.vanishedNS != 0 && id.Kind == wire.PartClient && now.Sub(time.Unix(0, p.vanishedNS)) > clientMemory:
			delete(r.parts, id)
			r.version++
		}
	}
}

// Forget removes the vanished parts of a name, and reports whether there were any.
func (r *Roster) Forget(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.parts)
	maps.DeleteFunc(r.parts, func(id PartID, p *partState) bool { return id.Name == name && p.vanishedNS != 0 })
	r.version += uint64(before - len(r.parts))
	return len(r.parts) < before
}

// Version returns a number that rises with each change.
func (r *Roster) Version() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.version
}

// Vanished returns the parts that have vanished, by kind and name.
func (r *Roster) Vanished() []*wirepb.Part { return r.list(true).Parts }

// Copy returns the whole roster.
func (r *Roster) Copy() *wirepb.Roster { return r.list(false) }

func (r *Roster) list(onlyVanished bool) *wirepb.Roster {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := &wirepb.Roster{Version: r.version}
	for id, p := range r.parts {
		if !onlyVanished || p.vanishedNS != 0 {
			m.Parts = append(m.Parts, &wirepb.Part{Kind: id.Kind, Name: id.Name, VanishedNs: p.vanishedNS})
		}
	}
	slices.SortFunc(m.Parts, func(a, b *wirepb.Part) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name)) })
	return m
}

// Adopt replaces the roster with a copy, if that is newer. An authoritative roster keeps its parts
// instead, and takes a version that supersedes the copy.
func (r *Roster) Adopt(m *wirepb.Roster, authoritative bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case m.GetVersion() <= r.version:
	case authoritative:
		r.version = m.Version + 1
	default:
		r.version, r.parts = m.Version, map[PartID]*partState{}
		for _, p := range m.Parts[:min(len(m.Parts), maxParts)] {
			r.parts[PartID{p.Kind, p.Name}] = &partState{vanishedNS: p.VanishedNs}
		}
	}
}
