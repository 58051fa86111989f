package kernelcache

import (
	"os"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

// lockNew returns the record of a file that the mount's first change has created at time 0.
func lockNew(table *Table) *Record {
	n := table.Lock(scriptIno, 0)
	n.Open(false)
	n.Created(&cfs.Attr{Ino: scriptIno, Mode: cfs.ModeRegular}, Version{1, 1})
	n.BeginNew(0, 1)
	return n
}

func TestWriteNewKeepsTheTime(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*Record)
		change uint64
		keeps  bool
	}{
		"at once":                {func(*Record) {}, 2, true},
		"after such a write":     {func(n *Record) { n.WriteNew(Range{0, 1}, 2) }, 3, true},
		"too late":               {func(n *Record) { n.now = KeepTimeFor }, 2, false},
		"after another change":   {func(*Record) {}, 3, false},
		"after a dated write":    {func(n *Record) { n.WriteNew(Range{0, 1}, 3) }, 4, false},
		"after a stat":           {func(n *Record) { n.ShowMtime(false) }, 2, false},
		"after a second handle":  {func(n *Record) { n.Open(false); n.Release(false) }, 2, false},
		"beside an older handle": {func(n *Record) { n.Open(false); n.BeginNew(0, 1) }, 2, false},
	} {
		n := lockNew(NewTable(1))
		c.before(n)
		if until := n.WriteNew(Range{1, 2}, c.change); (until == KeepTimeFor) != c.keeps {
			t.Errorf("%s: keeps the time until %v", name, until)
		}
		n.Unlock()
	}
}

func TestBeginCompletion(t *testing.T) {
	page := uint64(os.Getpagesize())
	partial := Range{0, page + 1}
	// The mount's second change keeps the time, and any later one is dated.
	quick := func(n *Record) { n.WriteNew(partial, 2) }
	slow := func(n *Record) { n.WriteNew(partial, 3) }
	stat := func(n *Record) { n.ShowMtime(false) }
	secondHandle := func(n *Record) { n.Open(false); n.Release(false) }
	type events []func(*Record)
	for name, c := range map[string]struct {
		events events
		from   uint64
		ok     bool
	}{
		"no write":                   {},
		"whole pages":                {events: events{func(n *Record) { n.WriteNew(Range{0, page}, 2) }}},
		"a partial last page":        {events{quick}, page, true},
		"a partial first page":       {events{func(n *Record) { n.WriteNew(Range{page + 1, 3 * page}, 2) }}, page, true},
		"a stat":                     {events{quick, stat}, page, true},
		"a new mtime":                {events: events{slow}},
		"a new mtime and a stat":     {events{slow, stat}, 0, true},
		"a new mtime and SETATTR":    {events{slow, func(n *Record) { n.ShowMtime(true) }}, page, true},
		"a second handle":            {events: events{quick, secondHandle}},
		"a second handle and a stat": {events: events{quick, secondHandle, stat}},
		"a truncation in progress":   {events: events{quick, (*Record).BeginTruncation}},
	} {
		n := lockNew(NewTable(1))
		for _, event := range c.events {
			event(n)
		}
		from, ok := n.BeginCompletion()
		if ok != c.ok || ok && from != c.from || n.Storing() != ok {
			t.Errorf("%s: from %d, ok %v, storing %v", name, from, ok, n.Storing())
		}
		n.Unlock()
	}
}
