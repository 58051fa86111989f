package sites

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/test/internal/harness"
)

// concurrentChange is a pair of shell scripts that run on different sites, one after the other,
// while replication is paused.
type concurrentChange struct {
	name           string
	setup          string // replicated before the pause
	earlier, later string
	want           string // as outline prints it
}

var concurrentChanges = []concurrentChange{
	{"CreateAndCreate", ":", "echo 1 >f", "echo 2 >f", "f=2 f~=1"},
	{"RenamesOntoOneName", "echo 1 >x; echo 2 >y", "mv x f", "mv y f", "f=2 f~=1"},
	{"MkdirsMerge", ":", "mkdir -p d/e; echo 1 >d/e/x; echo 1 >d/f", "mkdir -p d/e; echo 2 >d/e/y; echo 2 >d/f", "d/ d/e/ d/e/x=1 d/e/y=2 d/f=2 d/f~=1"},
	{"MkdirsWithOtherModes", ":", "mkdir -m 700 d; echo 1 >d/x", "mkdir d; echo 2 >d/y", "d/ d/x=1 d/y=2"},
	{"MkdirAndRenamedDirectory", "mkdir e; echo 1 >e/x", "mv e d", "mkdir d; echo 2 >d/y", "d/ d/x=1 d/y=2"},
	{"MkdirAndCreate", ":", "mkdir f; echo 1 >f/x", "echo 2 >f", "f=2 f~/ f~/x=1"},
	{"RenameAndRename", "echo 0 >f", "mv f x", "mv f y", "y=0"},
	{"RenamesFormACycle", "mkdir p q", "mv p q/", "mv q p/", "p/ p/q/"},
	{"DeleteAndRename", "echo 0 >f", "rm f", "mv f g", "g=0"},
	{"RenameAndDelete", "echo 0 >f", "mv f g", "rm f", "g~=0"},
	{"RmdirAndCreateInside", "mkdir -p d/e; echo 0 >d/e/old", "rm -r d", "echo 2 >d/e/new", "d/ d/e/ d/e/new=2"},
	{"MoveInsideAndRmdir", "mkdir -p d/e; echo 0 >d/e/old; echo 1 >f", "mv f d/e/", "rm -r d", "d/ d/e/ d/e/f=1"},
	{"LinkAndUnlink", "echo 0 >f", "ln f g", "rm f", "g=0"},
	{"UnlinkAndLink", "echo 0 >f", "rm f", "ln f g", "g=0"},
	{"WriteAndWrite", "echo 0 >f", "echo 1 >f", "echo 2 >f", "f=2 f~=1"},
	{"AppendAndAppend", "printf 0 >f", "echo 1 >>f", "echo 2 >>f", "f=02 f~=01"},
	{"UnlinkAndWrite", "echo 0 >f", "rm f", "echo 2 >f", "f=2"},
	// A delete is an ordinary version: it wins if it is later, and it conflicts with no delete.
	{"WriteAndUnlink", "echo 0 >f", "echo 1 >f", "rm f", "f~=1"},
	{"UnlinkAndUnlink", "echo 0 >f", "rm f", "rm f", ""},
	{"WriteAndRename", "echo 0 >f", "echo 1 >f", "mv f g", "g=1"},
	{"WriteAndChmod", "echo 0 >f", "echo 1 >f", "chmod 600 f", "f=1:600"},
	{"ChmodAndChmod", "echo 0 >f", "chmod 600 f", "chmod 640 f", "f=0:640"},
	// The owner has not seen the new bytes, so they must not become set-user-ID.
	{"WriteAndSetUID", "echo 0 >f", "echo 1 >f", "chmod 4755 f", "f=1:755"},
	{"SetUIDAndWrite", "echo 0 >f", "chmod 4755 f", "echo 2 >f", "f=2:755"},
}

var conflictName = regexp.MustCompile(`(^|/)\.([^/]+)\.cfs-conflict-[^/]+`)

// outline lists a tree in one line: "dir/" or "file=contents", with the mode unless it is 644. A
// conflict name appears as the original name with "~".
func outline(t *testing.T, root string) string {
	t.Helper()
	var entries []string
	must(t, filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		entry := conflictName.ReplaceAllString(strings.TrimPrefix(path, root+"/"), "$1$2~")
		if d.IsDir() {
			entries = append(entries, entry+"/")
			return nil
		}
		data, err := os.ReadFile(path)
		entry += "=" + strings.TrimSpace(string(data))
		if mode := posixcheck.Stat(t, path).Mode & 0o7777; mode != 0o644 {
			entry += fmt.Sprintf(":%o", mode)
		}
		entries = append(entries, entry)
		return err
	}))
	slices.Sort(entries)
	return strings.Join(entries, " ")
}

// checkConcurrentChanges runs every case twice in one pause: in "a" site A goes first, and in "b"
// site B does.
func checkConcurrentChanges(t *testing.T, s *harness.TwoSites) {
	runAll := func(dir string, script func(concurrentChange) string) {
		text := "umask 22\n"
		for _, c := range concurrentChanges {
			text += fmt.Sprintf("mkdir -p %s; cd %[1]s; %s; cd ..\n", c.name, script(c))
		}
		harness.Shell(t, dir, text)
		harness.CommitTree(t, dir)
	}
	for _, dir := range []string{s.DirA + "/a", s.DirA + "/b"} {
		must(t, os.Mkdir(dir, 0o755))
		runAll(dir, func(c concurrentChange) string { return c.setup })
	}
	s.Converge()
	var loser *os.File
	s.WhilePaused(func() {
		for _, dir := range []string{s.DirA + "/a", s.DirB + "/b"} {
			runAll(dir, func(c concurrentChange) string { return c.earlier })
		}
		for _, dir := range []string{s.DirB + "/a", s.DirA + "/b"} {
			runAll(dir, func(c concurrentChange) string { return c.later })
		}
		loser = posixcheck.Open(t, s.DirA+"/a/CreateAndCreate/f", unix.O_WRONLY, 0)
	})
	s.Converge()
	for _, c := range concurrentChanges {
		t.Run(c.name, func(t *testing.T) {
			for _, first := range []string{"a", "b"} {
				if got := outline(t, filepath.Join(s.DirA, first, c.name)); got != c.want {
					t.Errorf("site %s first: got %q, want %q", first, got, c.want)
				}
			}
		})
	}

	// The file that lost its name keeps its inode and its open handles.
	_, err := loser.WriteString("3")
	must(t, err)
	must(t, loser.Close())
	s.Converge()
	if got, want := outline(t, s.DirB+"/a/CreateAndCreate"), "f=2 f~=3"; got != want {
		t.Errorf("after a write through the loser's handle: got %q, want %q", got, want)
	}

	listed := s.ReplicationCommand(s.A, "conflicts") + s.ReplicationCommand(s.B, "conflicts")
	for path := range harness.ReplicatedState(t, s.DirA) {
		if name := filepath.Base(path); strings.Contains(name, harness.ConflictMark) && !strings.Contains(listed, name) {
			t.Errorf("neither site lists %s among its conflicts:\n%s", path, listed)
		}
	}
}

func checkConflictCopiesAreBounded(t *testing.T, s *harness.TwoSites) {
	const limit, rounds = 2, 4
	s.OnBoth("set", "--conflict-copies", fmt.Sprint(limit))
	must(t, posixcheck.WriteFile(s.DirA+"/f", nil))
	s.Converge()
	for round := range rounds {
		s.WhilePaused(func() {
			must(t, posixcheck.WriteFile(s.DirA+"/f", fmt.Append(nil, "a", round)))
			must(t, posixcheck.WriteFile(s.DirB+"/f", fmt.Append(nil, "b", round)))
		})
		s.Converge()
	}
	if got, want := outline(t, s.DirB), "f=b3 f~=a2 f~=a3"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if n := s.Status(s.A).Conflicts["dropped"]; n != rounds-limit {
		t.Errorf("the sites report %d dropped copies, want %d", n, rounds-limit)
	}
}
