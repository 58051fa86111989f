package prefetch

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/claudefs/claudefs/cfs"
)

const (
	// maxSequences bounds the sequences and candidates of a directory.
	maxSequences = 64
	// maxRecentNames bounds the misses from which a stride can be measured.
	maxRecentNames = 16
	// strideStreak is the number of equal strides that start a prediction.
	strideStreak = 4
	// The first prediction has minNameWindow names, and those after a fully used one have more.
	minNameWindow = 16
	maxNameWindow = 512
	// numberedBackoff is the number of further misses before a prediction, after an unused one.
	numberedBackoff = 32
	// maxDigits keeps predictions from overflowing.
	maxDigits = 16
)

// numberedLookups predicts lookups of numbered names, such as out.17.dat, out.25.dat, out.33.dat.
//
// A sequence is a series of names in one directory that differ in one decimal number, which grows
// by a fixed stride. Several threads can each have their own. It sees only cache misses, and infers
// from the next one how many of its predictions were used.
type numberedLookups struct {
	sequences []*sequence // the most recent is last
	recent    []string    // the same
}

type sequence struct {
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

// miss records a lookup that the cache could not answer, and reports whether it follows a sequence.
// If predict is set, it may also return the names that are likely to be looked up next.
func (p *numberedLookups) miss(name string, predict bool) (names []string, follows bool) {
	best := p.advance(name)
	if best == nil || best.streak < strideStreak {
		p.addCandidates(name)
		return nil, false
	}
	best.predicted = predict
	if !predict {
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
func (p *numberedLookups) advance(name string) (best *sequence) {
	var advanced []*sequence
	p.sequences = slices.DeleteFunc(p.sequences, func(s *sequence) bool {
		if !s.advance(name) {
			return false
		}
		advanced = append(advanced, s)
		if best == nil || s.streak > best.streak {
			best = s
		}
		return true
	})
	p.sequences = append(p.sequences, advanced...)
	return best
}

// addCandidates starts a sequence for each number of a name that no sequence has reached. Its
// stride is the distance from the most recent similar name.
func (p *numberedLookups) addCandidates(name string) {
	for _, earlier := range slices.Backward(p.recent) {
		n, d := distance(earlier, name)
		reached := func(s *sequence) bool { return s.last == n }
		if d > 0 && !slices.ContainsFunc(p.sequences, reached) {
			p.sequences = push(p.sequences, &sequence{last: n, stride: d, streak: 1, window: minNameWindow}, maxSequences)
		}
	}
	p.recent = push(p.recent, name, maxRecentNames)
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
	case strides > int64(s.window)+1 || strides > 1 && s.streak < strideStreak:
		return false
	case !s.predicted:
		s.streak++
	case strides == 1:
		s.streak, s.window = strideStreak-numberedBackoff, minNameWindow
	case strides > int64(s.window):
		s.window = min(4*s.window, maxNameWindow)
	default: // The cache has lost the rest, as it does at the end of a time slice.
		s.window = min(max(int(strides)*3/2, minNameWindow), maxNameWindow)
	}
	s.last, s.predicted = n, false
	return true
}
