package iopath

import (
	"errors"

	"golang.org/x/sys/unix"
)

// affinity switches the calling thread between one CPU and all that it had.
type affinity struct {
	home, all unix.CPUSet
	roaming   bool
}

func (a *affinity) bind(cpu int) error {
	a.home.Set(cpu)
	return errors.Join(unix.SchedGetaffinity(0, &a.all), unix.SchedSetaffinity(0, &a.home))
}

// SetRoaming lets the loop's thread run on any CPU, or binds it again. Only that thread may call
// it.
func (l *Loop) SetRoaming(roaming bool) {
	a := &l.cpus
	if a.roaming == roaming {
		return
	}
	set := &a.home
	if a.roaming = roaming; roaming {
		set = &a.all
	}
	_ = unix.SchedSetaffinity(0, set) // After a failure, the thread runs where it did.
}
