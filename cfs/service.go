package cfs

import "time"

// A service is the identity of an NFS server that can move between gateways. One session at a time
// holds it. The cluster keeps its records, a set of strings, and protects the locks of its sessions
// for ServiceGrace.

const (
	// ServiceGrace is how long the locks of a service resist waiters: after its gateway has fallen
	// silent, and again after another has taken it over.
	ServiceGrace = time.Minute
	// MaxServices bounds the services of a cluster.
	MaxServices = 1024
	// MaxServiceName bounds the bytes of a service's name.
	MaxServiceName = 63
	// MaxServiceRecords bounds the records of one service.
	MaxServiceRecords = 16 << 10
)

// ServiceStep is what an OpService does.
type ServiceStep uint32

// The steps.
const (
	// ServiceTake makes the session the holder. It retires the previous one, which it returns as
	// Result.Session: its commands are NoSession from then on, and the holder may reclaim its locks.
	// With {Sess}, it is Conflict unless that session was the last holder. NoSpace is MaxServices.
	ServiceTake ServiceStep = iota + 1
	// ServiceAdd adds a record {NewName}, which has the form of a file's name. NoSpace is
	// MaxServiceRecords. Like ServiceRemove, it is NoLease unless the session is the holder.
	ServiceAdd
	// ServiceRemove removes a record {NewName}, if it exists.
	ServiceRemove
)

// CheckServiceName returns an Invalid error unless a service can have the name.
func CheckServiceName(name string) error {
	valid := name != "" && len(name) <= MaxServiceName
	for _, c := range []byte(name) {
		valid = valid && (c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '-' || c == '.')
	}
	if !valid {
		return Errorf("", Invalid, "invalid service name %q: want 1 to %d lowercase letters, digits, hyphens and dots", name, MaxServiceName)
	}
	return nil
}
