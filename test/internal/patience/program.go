package patience

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// Kind is a kind of call. Its value is its name in the table.
type Kind string

// The kinds of calls.
const (
	Read   Kind = "reads"   // It opens a file that the client has not seen yet, and reads Content.
	Change Kind = "changes" // It creates a file, and stores Content durably.
)

var kinds = []Kind{Read, Change}

// Content is the data of every file.
const Content = "the content of a small file\n"

const (
	// dirs is the number of directories for each kind of call. A kernel creates only one file at a
	// time in each.
	dirs = 64
	// stock is the number of files for reads. If each costs one operation, the disruptions need 200,
	// the measurement of the capacity 200, and the overload 900.
	stock = 1500
)

// Call makes one call on a relative path, with the client's default retries. The text of its error
// is the name that the table uses.
type Call func(kind Kind, path string) error

// Program is a user of one client, and the record of its errors.
type Program struct {
	client         Client
	call           Call
	reads, changes atomic.Int64
	collapsed      map[Kind]bool // under overload; only Saturate writes it

	mu     sync.Mutex
	errors map[cell]map[string]int // counts by name; a cell that has run has an entry
}

type cell struct {
	kind   Kind
	column Column
}

// NewProgram returns a program that uses a client. call must be safe for concurrent use.
func NewProgram(client Client, call Call) *Program {
	return &Program{client: client, call: call, collapsed: map[Kind]bool{}, errors: map[cell]map[string]int{}}
}

// Populate creates the files and directories for programs. mkdir and write must use another
// client, so that the programs start with empty caches.
func Populate(t *testing.T, mkdir, write func(name string) error, programs ...*Program) {
	t.Helper()
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	tops := []string{string(Read)}
	for _, p := range programs {
		tops = append(tops, p.ownDir())
	}
	for _, top := range tops {
		must(mkdir(top))
		for i := range dirs {
			must(mkdir(fmt.Sprint(top, "/", i)))
		}
	}
	for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(stock) { // Inode numbers are in no order too.
		n := int64(i)
		must(mkdir(path.Dir(readPath(n))))
		must(write(readPath(n)))
	}
}

func (p *Program) ownDir() string { return fmt.Sprint(Change, "-", slices.Index(clients, p.client)) }

func changePath(top string, n int64) string { return fmt.Sprint(top, "/", n%dirs, "/", n) }

// readPath gives each file its own directory, with a name in no order. A client would otherwise
// fetch many files ahead with one query, and its capacity would grow with the load.
func readPath(n int64) string {
	const scramble = 0x9e3779b1 // odd, so that the names differ
	return fmt.Sprintf("%s/%d/%08x/file", Read, n%dirs, uint32(n)*scramble)
}

// next makes a call on a new path.
func (p *Program) next(kind Kind) error {
	if kind == Change {
		return p.call(kind, changePath(p.ownDir(), p.changes.Add(1)))
	}
	n := p.reads.Add(1)
	if n >= stock {
		return fmt.Errorf("the test has only %d files to read", stock)
	}
	return p.call(kind, readPath(n))
}

// try makes a call, records its result in a cell, and reports whether it succeeded.
func (p *Program) try(c cell) bool {
	err := p.next(c.kind)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.errors[c] == nil {
		p.errors[c] = map[string]int{}
	}
	if err != nil {
		p.errors[c][err.Error()]++
	}
	return err == nil
}

// text returns a cell as the table has it.
func (p *Program) text(c cell) string {
	errors, ran := p.errors[c]
	if !ran {
		return "not run"
	}
	text := noError
	if len(errors) > 0 {
		text = "`" + strings.Join(slices.Sorted(maps.Keys(errors)), "`, `") + "`"
	}
	if c.column == Overload && p.collapsed[c.kind] {
		text += "; few succeed"
	}
	return text
}

// each runs a function for all elements at once.
func each[T any](all []T, fn func(T)) {
	var group sync.WaitGroup
	for _, v := range all {
		group.Go(func() { fn(v) })
	}
	group.Wait()
}
