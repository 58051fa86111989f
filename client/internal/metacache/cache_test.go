package metacache

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/claudefs/claudefs/cfs"
)

// TestTranscripts runs the transcripts in testdata. All names are in the root directory.
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s := &script{Cache: New(), leaseGen: 1}
			s.step(t, "request")
			for line := range strings.Lines(d.Input) {
				s.step(t, line)
			}
			return s.out.String()
		})
	})
}

type script struct {
	*Cache
	leaseGen uint64
	grant    Grant // of the last request
	change   *Change
	out      strings.Builder
}

func (s *script) resolve(dir cfs.Ino, name string) (cfs.Ino, bool) {
	if i, ok, changing := s.Name(dir, name, s.leaseGen); ok || changing {
		return i, ok
	}
	return s.Listed(dir, name, s.leaseGen, false)
}

// step runs a line "verb [name]". The file is always inode 7.
func (s *script) step(t *testing.T, line string) {
	const dir, file = cfs.RootIno, 7
	verb, name, _ := strings.Cut(strings.TrimSpace(line), " ")
	switch verb {
	case "request":
		s.grant = Grant{LeaseGen: s.leaseGen, Clock: s.Clock()}
	case "lookup-response":
		s.PutName(dir, name, file, 1, s.grant)
		s.PutAttr(&cfs.Attr{Ino: file, Gen: 1}, s.grant)
	case "first-page", "only-page":
		p := &Page{Entries: []cfs.Dirent{{Name: name, Ino: file}}, More: verb == "first-page", Grant: s.grant}
		s.AddPage(dir, p, true, s.leaseGen, false)
	case "recall":
		s.RecallName(dir, name)
		s.RecallListing(dir)
		s.RecallAttr(file)
	case "new-generation":
		s.leaseGen++
	case "unlink":
		s.change = s.Begin(Grant{LeaseGen: s.leaseGen, Clock: s.Clock()}, []cfs.Op{{Kind: cfs.OpUnlink, Dir: dir, Name: name}}, s.resolve)
	case "succeed":
		s.change.End([]cfs.Result{{Attr: cfs.Attr{Ino: file, Gen: 2}, Dir: cfs.Attr{Ino: dir, Gen: 2}}}, true)
	case "refuse":
		s.change.End(nil, false)
	case "cancel":
		s.change.Abandon()
	case "fence":
		fmt.Fprintln(&s.out, "drop all:", s.change.Fenced())
	case "show":
		entry, attr := "miss", "miss"
		if i, ok := s.resolve(dir, name); ok {
			entry = fmt.Sprint("inode ", uint64(i))
		}
		if a, ok := s.Attr(file, s.leaseGen); ok {
			attr = fmt.Sprint("gen ", a.Gen)
		} else if s.OutcomeUnknown(file) {
			attr = "outcome unknown"
		}
		fmt.Fprintf(&s.out, "%s: %s, attributes: %s\n", name, entry, attr)
	default:
		t.Fatalf("unknown step %q", line)
	}
}

func TestCacheIsBounded(t *testing.T) {
	c, g := New(), Grant{LeaseGen: 1}
	first, _ := c.attrAt(1)
	var inos []cfs.Ino // in one shard
	for i := cfs.Ino(1); len(inos) < 3*maxCached; i++ {
		if s, _ := c.attrAt(i); s == first {
			inos = append(inos, i)
			c.PutAttr(&cfs.Attr{Ino: i}, g)
			c.PutValue(ValueKey{Ino: i}, Value{Grant: g})
			c.AddPage(i, &Page{Entries: []cfs.Dirent{{Name: "a", Ino: 1}}, Grant: g}, true, 1, false)
			c.Attr(1, 1)
		}
	}
	for i := range cfs.Ino(3 * maxCached * cacheShards) {
		c.PutName(i, "a", 1, 1, g)
	}
	_, hot := c.Attr(1, 1)
	_, attr := c.Attr(inos[1], 1)
	_, value := c.Value(ValueKey{Ino: inos[len(inos)-2*maxValues-1]}, 1)
	_, name, _ := c.Name(0, "a", 1)
	if !hot || attr || value || name || len(first.listings) != maxListings || c.names.Load() != maxListings {
		t.Errorf("kept the hot entry: %v, cold ones: %v %v %v, and %d listings with %d names", hot, attr, value, name, len(first.listings), c.names.Load())
	}
}
