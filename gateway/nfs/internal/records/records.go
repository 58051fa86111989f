// Package records keeps a gateway's records of its clients in the cluster, with its service. Each
// protocol has a [Set] with its own prefix.
//
//	set := records.NewSet(service, all, "nsm:")
//	stored := set.Initial()
//	err := set.Replace(ctx, append(stored, "10.0.0.7_10.0.0.1"))
package records

import (
	"context"
	"maps"
	"slices"
	"strings"
)

// Service is the part of client.Service that a Set uses.
type Service interface {
	Update(ctx context.Context, add, remove []string) error
}

// Set is the records of a service that have one prefix. It is not safe for concurrent use.
type Set struct {
	service Service
	prefix  string
	// stored has the records that the cluster may have. The value is true if it certainly does.
	stored map[string]bool
}

// NewSet returns the set with a prefix, given all records of the service.
func NewSet(service Service, all []string, prefix string) *Set {
	s := &Set{service: service, prefix: prefix, stored: map[string]bool{}}
	for _, record := range all {
		if rest, ok := strings.CutPrefix(record, prefix); ok {
			s.stored[rest] = true
		}
	}
	return s
}

// Initial returns the records without their prefix, in order. It is called before Replace.
func (s *Set) Initial() []string { return slices.Sorted(maps.Keys(s.stored)) }

// Replace makes the given records the only ones. It sends only the difference, and adds before it
// removes. After an error, the next call sends whatever may be missing.
func (s *Set) Replace(ctx context.Context, records []string) error {
	wanted := make(map[string]bool, len(records))
	var add, remove []string
	for _, r := range records {
		if !s.stored[r] && !wanted[r] {
			s.stored[r], add = false, append(add, s.prefix+r)
		}
		wanted[r] = true
	}
	for r := range s.stored {
		if !wanted[r] {
			s.stored[r], remove = false, append(remove, s.prefix+r)
		}
	}
	if len(add)+len(remove) == 0 {
		return nil
	}
	slices.Sort(remove)
	if err := s.service.Update(ctx, add, remove); err != nil {
		return err
	}
	s.stored = wanted
	return nil
}
