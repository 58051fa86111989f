package main

import (
	"fmt"
	"slices"
	"strings"
)

// feature is a facility that a restricted machine lacks.
type feature string

const (
	root       feature = "root"
	fuse       feature = "fuse"
	ioURing    feature = "io_uring"
	namespaces feature = "namespaces"
)

// features is a sorted set. It implements flag.Value.
type features []feature

var allFeatures = features{fuse, ioURing, namespaces, root}

// Set adds the features of a comma-separated list.
func (set *features) Set(list string) error {
	for name := range strings.SplitSeq(list, ",") {
		switch {
		case name == "all":
			*set = append(*set, allFeatures...)
		case slices.Contains(allFeatures, feature(name)):
			*set = append(*set, feature(name))
		default:
			return fmt.Errorf("unknown feature %q", name)
		}
	}
	slices.Sort(*set)
	*set = slices.Compact(*set)
	return nil
}

// String returns a comma-separated list.
func (set features) String() string {
	var names []string
	for _, f := range set {
		names = append(names, string(f))
	}
	return strings.Join(names, ",")
}
