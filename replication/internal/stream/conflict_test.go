package stream

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/testkit"
)

// ino resolves a path. It returns 0 if there is none.
func (s *testSite) ino(p string) cfs.Ino {
	i := cfs.RootIno
	for name := range strings.FieldsFuncSeq(p, func(r rune) bool { return r == '/' }) {
		i = s.replica().Entry(repl.Place{Dir: i, Name: name})
	}
	return i
}

func (s *testSite) place(p string) (cfs.Ino, string) { return s.ino(path.Dir("/" + p)), path.Base(p) }

// sh runs commands that are separated by semicolons, each one later than all before it at both
// sites.
func (s *testSite) sh(script string) {
	s.t.Helper()
	for line := range strings.SplitSeq(script, ";") {
		if s.tick(time.Millisecond); s.peer != nil {
			s.peer.tick(time.Millisecond)
		}
		f := strings.Fields(line)
		dir, name := s.place(f[1])
		switch f[0] {
		case "mkdir":
			s.do(cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Attr: cfs.Attr{Mode: cfs.ModeDir | 0o755}})
		case "write":
			i := s.do(cfs.Op{Kind: cfs.OpCreate, Dir: dir, Name: name, Attr: cfs.Attr{Mode: cfs.ModeRegular | 0o644}}).Results[0].Attr.Ino
			s.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetSize}, cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: []cfs.Extent{inline(0, f[2])}})
		case "rm":
			s.do(cfs.Op{Kind: cfs.OpUnlink, Dir: dir, Name: name})
		case "rmdir":
			s.do(cfs.Op{Kind: cfs.OpRmdir, Dir: dir, Name: name})
		case "mv":
			to, newName := s.place(f[2])
			s.do(cfs.Op{Kind: cfs.OpRename, Dir: dir, Name: name, NewDir: to, NewName: newName})
		case "ln":
			to, newName := s.place(f[2])
			s.do(cfs.Op{Kind: cfs.OpLink, Ino: s.ino(f[1]), Dir: to, Name: newName})
		case "chmod":
			var mode uint32
			_, err := fmt.Sscanf(f[2], "%o", &mode)
			s.check(err)
			s.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: s.ino(f[1]), Mask: cfs.SetMode, Attr: cfs.Attr{Mode: mode}})
		case "setxattr":
			s.do(cfs.Op{Kind: cfs.OpSetXattr, Ino: s.ino(f[1]), Name: f[2], Value: []byte(f[len(f)-1])})
		case "chown":
			uid, err := strconv.ParseUint(f[2], 10, 32)
			s.check(err)
			s.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: s.ino(f[1]), Mask: cfs.SetUID, Attr: cfs.Attr{UID: uint32(uid)}})
		case "snapshot", "schedule", "quota":
			s.lead(settingOp(f[0], s.ino(f[1])))
		case "mkvolume":
			s.lead(cfs.Op{Kind: cfs.OpSetVolume, Ino: s.ino(f[1]), Exclusive: true})
		case "rmvolume":
			s.lead(cfs.Op{Kind: cfs.OpRemoveVolume, Ino: s.ino(f[1])})
		default:
			s.t.Fatalf("unknown command %q", line)
		}
	}
}

func inline(off uint64, data string) cfs.Extent {
	return cfs.Extent{Off: off, Len: uint64(len(data)), Kind: cfs.ExtentInline, Inline: []byte(data)}
}

// listing returns the tree on one line, without the numbers in conflict names.
func (s *testSite) listing() string {
	var entries []string
	for p, content := range s.files(cfs.RootIno) {
		entries = append(entries, regexp.MustCompile(`cfs-conflict-(\w)-\d+`).ReplaceAllString(p[1:], "$1")+"="+content)
	}
	slices.Sort(entries)
	return strings.Join(entries, " ")
}

func (s *testSite) conflictKinds() string {
	var kinds []string
	for _, c := range s.replica().Conflicts(nil, repl.MaxConflicts) {
		kinds = append(kinds, c.Kind.String())
	}
	slices.Sort(kinds)
	return strings.Join(kinds, " ")
}

func TestConcurrentChanges(t *testing.T) {
	for _, tt := range []struct {
		name, start, earlier, later string // at a, a and b
		want, conflicts             string
	}{
		{"create and create", "mkdir d", "write f 1", "write f 2", ".f.a=1 d=dir f=2", "name"},
		{"rename onto one name", "write x 1; write y 2", "mv x f", "mv y f", ".f.a=1 f=2", "name"},
		{"mkdir and mkdir", "write f 0", "mkdir d; mkdir d/e; write d/e/x 1", "mkdir d; mkdir d/e; write d/e/y 2", "d/e/x=1 d/e/y=2 d/e=dir d=dir f=0", "merge merge"},
		{"mkdir with other permissions", "write f 0", "mkdir d; chmod d 700; write d/x 1", "mkdir d", "d/x=1 d=dir f=0", "merge"},
		{"mkdir with another owner", "write f 0", "mkdir d; chown d 1; write d/x 1", "mkdir d; chown d 2", ".d.a/x=1 .d.a=dir d=dir f=0", "name"},
		{"mkdir and a renamed directory", "mkdir e", "mv e d", "mkdir d", "d=dir", "merge"},
		{"rename and rename", "write f 0", "mv f x", "mv f y", "y=0", ""},
		{"a cycle", "mkdir d; mkdir e", "mv d e/d", "mv e d/e", "d/e=dir d=dir", "cycle"},
		{"delete and a later rename", "write f 0", "rm f", "mv f g", "g=0", ""},
		{"rename and a later delete", "write f 0", "mv f g", "rm f", ".g.a=0", "removed-file"},
		{"rmdir and create", "mkdir d; mkdir d/e; write d/e/x 0", "write d/e/y 1", "rm d/e/x; rmdir d/e; rmdir d", "d/e/y=1 d/e=dir d=dir", "removed-directory removed-directory"},
		{"link and unlink", "write f 0", "ln f g", "rm f", "g=0", ""},
		{"write and write", "write f 0", "write f 1", "write f 2", ".f.a=1 f=2", "content"},
		{"unlink and a later write", "write f 0", "rm f", "write f 2", "f=2", "removed-file"},
		{"write and a later unlink", "write f 0", "write f 1", "rm f", ".f.a=1", "removed-file"},
		{"unlink and unlink", "write f 0", "rm f", "rm f", "", ""},
		{"write and set-user-ID", "write f 0", "chmod f 4755", "write f 2", "f=2", "privilege"},
	} {
		for _, lost := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/resync=%v", tt.name, lost), func(t *testing.T) {
				a, b := newPair(t)
				a.sh(tt.start)
				drain(a, b)
				a.sh(tt.earlier)
				if b.sh(tt.later); lost {
					a.loseOutbox()
					b.loseOutbox()
				}
				wantEqual(a, b)
				if got := a.listing(); got != tt.want {
					t.Errorf("the tree is %q, want %q", got, tt.want)
				}
				for _, s := range []*testSite{a, b} {
					if got := s.conflictKinds(); got != tt.conflicts {
						t.Errorf("site %d lists the conflicts %q, want %q", s.number, got, tt.conflicts)
					}
				}
				if n, _ := a.replica().Inode(a.ino("f")); n.Birth != nil && n.Permissions.Mode&cfs.ModeSetuid != 0 {
					t.Error("bytes that the owner never saw are set-user-ID")
				}
			})
		}
	}
}

func TestConcurrentAttributesAreBothKept(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f 0")
	drain(a, b)
	a.sh("setxattr f user.a; chmod f 600")
	b.sh("setxattr f user.b; write f 2")
	wantEqual(a, b)
	n, _ := a.replica().Inode(a.ino("f"))
	if len(n.Xattrs) != 2 || n.Permissions.Mode != 0o600 || a.listing() != "f=2" {
		t.Errorf("f has %+v and mode %o, and the tree is %q", n.Xattrs, n.Permissions.Mode, a.listing())
	}
}

func TestPrivilegedWriteKeepsSetuid(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f 0; chmod f 4755")
	drain(a, b)
	b.sh("write f 1")
	wantEqual(a, b)
	if n, _ := a.replica().Inode(a.ino("f")); n.Permissions.Mode != 0o4755 {
		t.Errorf("mode %o, want 4755", n.Permissions.Mode)
	}
}

func TestConflictCopiesAreBounded(t *testing.T) {
	for name, script := range map[string]string{"written in place": "write f %d", "replaced by rename": "write t%[1]d %[1]d; mv t%[1]d f"} {
		t.Run(name, func(t *testing.T) {
			a, b := newPair(t)
			for _, s := range []*testSite{a, b} {
				s.configure(func(c *repl.Config) { c.ConflictCopies = 2 })
			}
			a.sh("write f 0; write .f.cfs-conflict-a-1 mine")
			for round := range 5 {
				drain(a, b)
				a.sh(fmt.Sprintf(script, 10+round))
				b.sh(fmt.Sprintf(script, 20+round))
			}
			wantEqual(a, b)
			if got, want := a.listing(), ".f.a=13 .f.a=14 .f.a=mine f=24"; got != want {
				t.Errorf("the tree is %q, want %q", got, want)
			}
			for _, s := range []*testSite{a, b} {
				if got := s.status().Conflicts[repl.ConflictDropped]; got != 3 {
					t.Errorf("site %d reports %d dropped copies, want 3", s.number, got)
				}
			}
		})
	}
}

func TestConflictNameIsFreeAndFits(t *testing.T) {
	a, b := newPair(t)
	long := strings.Repeat("é", cfs.MaxName/2)
	a.sh("write f 1; write " + long + " 1")
	a.sh(fmt.Sprintf("write .f.cfs-conflict-a-%d taken", a.ino("f")))
	b.sh("write f 2; write " + long + " 2")
	wantEqual(a, b)
	got := slices.Sorted(maps.Values(a.files(cfs.RootIno)))
	if want := []string{"1", "1", "2", "2", "taken"}; !slices.Equal(got, want) {
		t.Errorf("the files hold %q, want %q", got, want)
	}
}

func TestLargeDirectoriesMerge(t *testing.T) {
	testkit.Bulk(t)
	const files = 1000
	a, b := newPair(t)
	for _, s := range []*testSite{a, b} {
		s.sh("mkdir d")
		for i := range files {
			s.sh(fmt.Sprintf("write d/%d-%d x", s.number, i))
		}
	}
	describes := 0
	for _, s := range []*testSite{a, b} {
		s.afterServe = counting(verbDescribe, &describes)
	}
	wantEqual(a, b)
	if got := len(a.files(a.ino("d"))); got != 2*files || a.conflictKinds() != "merge" {
		t.Errorf("d has %d files, want %d; conflicts: %s", got, 2*files, a.conflictKinds())
	}
	if describes > files/10 {
		t.Errorf("the merge took %d round trips", describes)
	}
}

// counting returns a hook that counts the requests with a verb.
func counting(v verb, count *int) func(*request, []byte) ([]byte, error) {
	return func(req *request, response []byte) ([]byte, error) {
		if req.verb == v {
			*count++
		}
		return response, nil
	}
}

func TestDirectoryWithSnapshotsIsKept(t *testing.T) {
	a, b := newPair(t)
	a.sh("mkdir d")
	drain(a, b)
	b.lead(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: b.ino("d"), Name: "s"})
	a.sh("rmdir d")
	wantEqual(a, b)
	if got := a.listing(); got != "d=dir" || a.conflictKinds() != "removed-directory" {
		t.Errorf("the tree is %q, with the conflicts %q", got, a.conflictKinds())
	}
}

// TestRepairOutlivesTheInodeAtItsSite has a site clear a set-user-ID bit, remove the file, and
// fetch it again before the repair has reached the other site.
func TestRepairOutlivesTheInodeAtItsSite(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f 0")
	drain(a, b)
	a.sh("chmod f 4755")
	b.sh("write f 1")
	b.catchUp()
	b.sh("rm f")
	a.sh("mv f g")
	b.catchUp()
	wantEqual(a, b)
}

func TestSnapshotDoesNotSeeAFileThatCameBack(t *testing.T) {
	a, b := newPair(t)
	a.sh("write f 0")
	drain(a, b)
	i := b.ino("f")
	b.do(cfs.Op{Kind: cfs.OpSetAttr, Ino: i, Mask: cfs.SetSize, Attr: cfs.Attr{Size: 4}})
	drain(a, b)
	root := b.lead(cfs.Op{Kind: cfs.OpCreateSnapshot, Ino: cfs.RootIno, Name: "s"}).Results[0].Attr.Ino
	b.sh("rm f")
	a.sh("mv f g")
	a.do(cfs.Op{Kind: cfs.OpWrite, Ino: i, Extents: []cfs.Extent{inline(2, "xy")}})
	wantEqual(a, b)
	if got := b.files(root)["/f"]; got != "0\x00\x00\x00" || b.listing() != "g=0\x00xy" {
		t.Errorf("the snapshot has %q, and the tree is %q", got, b.listing())
	}
}
