package linear

import (
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"
)

// names is the number of names in a world's directory.
const names = 4

// Action is the type of a request.
type Action int

// The actions. Each file has a unique tag.
const (
	Create  Action = iota // creates a file exclusively
	Unlink                // removes a name
	Link                  // gives the file with a tag another name
	Rename                // moves a name
	Lookup                // returns the tag of a name
	ReadDir               // returns the tags of all names
	Set                   // writes a register
	Get                   // reads a register
	Lock                  // takes the lock if it is free
	Unlock                // releases the lock
	// Undo follows a Lock with an unknown outcome. A client releases a lock that it got after its
	// caller had stopped waiting.
	Undo
)

var actionNames = [...]string{"create", "unlink", "link", "rename", "lookup", "readdir", "set", "get", "lock", "unlock", "undo"}

// partKinds lists the values of Input.Part.
var partKinds = []string{"dir", "mtime", "bytes", "lock"}

// Input is a request. Requests with another World or Part are independent of it.
type Input struct {
	World int
	Part  string // "dir", "mtime", "bytes" or "lock"
	Act   Action
	Name  int    // the index of a name
	To    int    // the index of the new name
	Value uint64 // a file's tag, a register's value, or the lock's owner
}

// outcome is how a request ended.
type outcome int

const (
	done    outcome = iota
	missing         // no such name
	exists
	busy    // another owner holds the lock
	unknown // the client got no response
)

// Output is a response. The zero value is a success.
type Output struct {
	Outcome outcome
	Value   uint64        // a tag or a register's value
	Listing [names]uint64 // tags by name, 0 for none
	// Silent is set for a busy lock. It has bit n set if the client of owner n was out of contact
	// during the request.
	Silent uint64
}

// dirState holds the tag of each name, or 0.
type dirState [names]uint64

func (s dirState) has(tag uint64) bool { return tag != 0 && slices.Contains(s[:], tag) }

// directory is the model of a directory of tagged files.
func directory() porcupine.Model {
	return porcupine.Model{
		Init:              func() any { return dirState{} },
		Step:              func(state, in, out any) (bool, any) { return stepDir(state.(dirState), in.(Input), out.(Output)) },
		DescribeOperation: describe,
		DescribeState:     func(s any) string { return fmt.Sprint(s) },
	}
}

// stepDir reports whether a directory can give a response, and returns its next state.
func stepDir(s dirState, in Input, out Output) (bool, dirState) {
	want := Output{}
	next := s
	switch in.Act {
	case Create:
		if s[in.Name] != 0 {
			want.Outcome = exists
		} else {
			next[in.Name] = in.Value
		}
	case Unlink:
		if s[in.Name] == 0 {
			want.Outcome = missing
		}
		next[in.Name] = 0
	case Link:
		switch {
		case !s.has(in.Value) && s[in.To] != 0 && out.Outcome == exists:
			want.Outcome = exists // the unlinked file is still open, so either error is valid
		case !s.has(in.Value):
			want.Outcome = missing
		case s[in.To] != 0:
			want.Outcome = exists
		default:
			next[in.To] = in.Value
		}
	case Rename:
		switch {
		case s[in.Name] == 0:
			want.Outcome = missing
		case s[in.Name] == s[in.To]: // two names of one file: nothing happens
		default:
			next[in.To], next[in.Name] = s[in.Name], 0
		}
	case Lookup:
		if want.Value = s[in.Name]; want.Value == 0 {
			want.Outcome = missing
		}
	case ReadDir:
		want.Listing = s
	}
	return out.Outcome == unknown || out == want, next
}

// register is the model of one value.
func register() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return uint64(0) },
		Step: func(state, in, out any) (bool, any) {
			i, o := in.(Input), out.(Output)
			if i.Act == Set {
				return o.Outcome == done || o.Outcome == unknown, i.Value
			}
			return o.Outcome == unknown || o.Outcome == done && o.Value == state.(uint64), state
		},
		DescribeOperation: describe,
		DescribeState:     func(s any) string { return fmt.Sprint(s) },
	}
}

// lockState is the state of a lock.
type lockState struct {
	owner uint64 // 0 if the lock is free
	// unconfirmed is set until a request of the owner has reported success.
	unconfirmed bool
	// lessee is the last owner, whose client may still have a lease on the lock. While that client is
	// silent, the leader cannot know whether the lock is free, and refuses it.
	lessee uint64
}

// lock is the model of a non-blocking lock.
func lock() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return lockState{} },
		Step: func(state, in, out any) (bool, any) {
			i, o, s := in.(Input), out.(Output), state.(lockState)
			own := s.owner == i.Value
			free := s.owner == 0 || own
			switch {
			case own && (i.Act == Unlock || i.Act == Undo && s.unconfirmed):
				return o.Outcome == done || o.Outcome == unknown, lockState{lessee: s.lessee}
			case i.Act == Unlock || i.Act == Undo:
				return o.Outcome == done || o.Outcome == unknown, s
			case o.Outcome == busy:
				return !free || o.Silent&(1<<s.lessee) != 0, s
			case free:
				return true, lockState{i.Value, o.Outcome == unknown && (!own || s.unconfirmed), i.Value}
			}
			return o.Outcome == unknown, s
		},
		DescribeOperation: describe,
		DescribeState:     func(s any) string { return fmt.Sprint(s) },
	}
}

func describe(in, out any) string {
	i, o := in.(Input), out.(Output)
	text := fmt.Sprintf("%s(%d,%d,%d)", actionNames[i.Act], i.Name, i.To, i.Value)
	switch o.Outcome {
	case missing:
		return text + " missing"
	case exists:
		return text + " exists"
	case busy:
		if o.Silent != 0 {
			return fmt.Sprintf("%s busy, silent %#b", text, o.Silent)
		}
		return text + " busy"
	case unknown:
		return text + " ?"
	}
	if i.Act == ReadDir {
		return fmt.Sprint(text, " ", o.Listing)
	}
	return fmt.Sprint(text, " ", o.Value)
}

// modelOf returns the model for a kind of part.
func modelOf(part string) porcupine.Model {
	switch part {
	case "dir":
		return directory()
	case "lock":
		return lock()
	}
	return register()
}
