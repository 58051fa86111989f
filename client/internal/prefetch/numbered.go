// Package nameseq predicts lookups of numbered names, such as out.17.dat, out.25.dat, out.33.dat.
//
//	var p nameseq.Predictor
//	if names, _ := p.Miss(dir, name, true); len(names) > 0 {
//		// Look them up with one request.
//	}
//
// A sequence is a series of names in one directory that differ in one decimal number, which grows
// by a fixed stride. Several threads can each have their own. A Predictor sees only cache misses,
// and infers from the next one how many of its predictions were used.
package nameseq

import (
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxSequences bounds the sequences and candidates of all directories.
	maxSequences = 64
	// maxRecent bounds the misses from which a stride can be measured.
	maxRecent = 16
	// minStreak is the number of equal strides that start a prediction.
	minStreak = 4
	// The first prediction has minWindow names, and those after a fully used one have more.
	minWindow = 16
	maxWindow = 512
	// backoff is the number of further misses before a prediction, after one that went unused.
	backoff = 32
	// maxDigits keeps predictions from overflowing.
	maxDigits = 16
)

// Predictor follows sequences of names. Its zero value is ready, and it is safe for concurrent use.
type Predictor struct {
	mu        sync.Mutex
	sequences []*sequence // the most recent is last
	recent    []cfs.Link  // the same
}

type sequence struct {
	dir       cfs.Ino
	last      number
	stride    int64
	streak    int
	window    int  // size of the next prediction
	predicted bool // the names after last were predicted
}

// number is a name that is split at one run of digits.
type number struct {
	prefix, suffix string
	value          int64
	digits         int
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// numberAt splits a name at the run of digits that starts at offset i.
func numberAt(name string, i int) (n number, ok bool) {
	end := i
	for end < len(name) && isDigit(name[end]) {
		end++
	}
	if end == i || end-i > maxDigits {
		return n, false
	}
	value, err := strconv.ParseInt(name[i:end], 10, 64)
	return number{name[:i], name[end:], value, end - i}, err == nil
}

// isLike reports whether two names differ in at most their numbers.
func (n number) isLike(m number) bool { return n.prefix == m.prefix && n.suffix == m.suffix }

// distance returns by how much the number in next exceeds that in last. The result is not positive
// unless the names differ in just that number.
func distance(last, next string) (number, int64) {
	i := 0
	for i < min(len(last), len(next)) && last[i] == next[i] {
		i++
	}
	for i > 0 && isDigit(next[i-1]) {
		i--
	}
	from, ok := numberAt(last, i)
	to, okToo := numberAt(next, i)
	if !ok || !okToo || !from.isLike(to) {
		return to, 0
	}
	return to, to.value - from.value
}

// Miss records a lookup that the cache could not answer, and reports whether it follows a sequence.
// If predict is set, it may also return the names that are likely to be looked up next.
func (p *Predictor) Miss(dir cfs.Ino, name string, predict bool) (names []string, follows bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	best := p.advance(dir, name)
	if best == nil || best.streak < minStreak {
		p.addCandidates(dir, name)
		return nil, false
	}
	if best.predicted = predict; !predict {
		return nil, true
	}
	for n, i := best.last, 0; i < best.window; i++ {
		n.value += best.stride
		if next := fmt.Sprintf("%s%0*d%s", n.prefix, n.digits, n.value, n.suffix); cfs.ValidName(next) {
			names = append(names, next)
		}
	}
	return names, true
}

// advance advances the sequences that a name continues, and returns the longest, or nil.
func (p *Predictor) advance(dir cfs.Ino, name string) (best *sequence) {
	var advanced []*sequence
	p.sequences = slices.DeleteFunc(p.sequences, func(s *sequence) bool {
		if s.dir != dir || !s.advance(name) {
			return false
		}
		if advanced = append(advanced, s); best == nil || s.streak > best.streak {
			best = s
		}
		return true
	})
	p.sequences = append(p.sequences, advanced...)
	return best
}

// addCandidates starts a sequence for each number of a name that no sequence has reached. Its
// stride is the distance from the most recent similar name.
func (p *Predictor) addCandidates(dir cfs.Ino, name string) {
	for _, earlier := range slices.Backward(p.recent) {
		n, d := distance(earlier.Name, name)
		reached := func(s *sequence) bool { return s.dir == dir && s.last == n }
		if earlier.Dir == dir && d > 0 && !slices.ContainsFunc(p.sequences, reached) {
			p.sequences = push(p.sequences, &sequence{dir: dir, last: n, stride: d, streak: 1, window: minWindow}, maxSequences)
		}
	}
	p.recent = push(p.recent, cfs.Link{Dir: dir, Name: name}, maxRecent)
}

// push appends x, and drops the first element of a full list.
func push[T any](list []T, x T, limit int) []T {
	if len(list) == limit {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, x)
}

// advance records a miss if it continues the sequence, and reports whether it does.
func (s *sequence) advance(name string) bool {
	n, ok := numberAt(name, min(len(s.last.prefix), len(name)))
	d := n.value - s.last.value
	if !ok || !n.isLike(s.last) || d <= 0 || d%s.stride != 0 {
		return false
	}
	switch strides := d / s.stride; {
	case strides > int64(s.window)+1 || strides > 1 && s.streak < minStreak:
		return false
	case !s.predicted:
		s.streak++
	case strides == 1:
		s.streak, s.window = minStreak-backoff, minWindow
	case strides > int64(s.window):
		s.window = min(4*s.window, maxWindow)
	default: // The cache has lost the rest, as it does at the end of a time slice.
		s.window = min(max(int(strides)*3/2, minWindow), maxWindow)
	}
	s.last, s.predicted = n, false
	return true
}
