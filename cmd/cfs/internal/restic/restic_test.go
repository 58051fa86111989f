package restic

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// open returns a repository whose program is a shell script, and the lines that it reports.
func open(t *testing.T, version, script string) (*Repository, *[]string, error) {
	program := filepath.Join(t.TempDir(), "restic")
	script = fmt.Sprintf("#!/bin/sh\n[ $1 != features ] || exec echo device-id-for-hardlinks alpha\n[ $1 != version ] || exec echo '%s'\n%s\n", version, script)
	if err := os.WriteFile(program, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	var lines []string
	report := func(line string) { lines = append(lines, line) }
	r, err := Open(t.Context(), Config{Program: program, Location: "repo", Progress: report, Warn: report})
	return r, &lines, err
}

func TestOpen(t *testing.T) {
	t.Setenv("RESTIC_PASSWORD_FILE", "")
	t.Setenv("RESTIC_PASSWORD_COMMAND", "")
	for _, c := range []struct{ version, password, want string }{
		{"restic 0.18.0 compiled with go1.24", "p", "<nil>"},
		{"restic 1.0.0-dev", "p", "<nil>"},
		{"restic 0.14.0 compiled with go1.19", "p", "version 0.14, which is too old: install restic 0.18"},
		{"rustic 0.9", "p", "does not report a restic version"},
		{"restic 0.18.0", "", "set RESTIC_PASSWORD"},
	} {
		t.Setenv("RESTIC_PASSWORD", c.password)
		if _, _, err := open(t, c.version, ""); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %s", c.version, err, c.want)
		}
	}
	t.Setenv("PATH", t.TempDir())
	if _, err := Open(t.Context(), Config{Program: "restic", Location: "repo"}); !strings.Contains(fmt.Sprint(err), "install restic") {
		t.Errorf("without restic: got %v", err)
	}
}

func TestBackupOutcomes(t *testing.T) {
	t.Setenv("RESTIC_PASSWORD", "p")
	const retry = "echo >&2 'Stat(<config/>) returned error, retrying after 1s:' "
	const saved = `echo '{"message_type":"summary","snapshot_id":"abc"}';`
	for _, c := range []struct{ script, id, err, report string }{
		{`echo '{"message_type":"status","bytes_done":1024,"total_bytes":4096}';` + saved, "abc", "<nil>", "backing up: 25%, 1.0 KiB of 4.0 KiB"},
		{`echo '{"message_type":"error","item":"/f","error":{"message":"EIO"}}' >&2;` + saved + "exit 3", "abc", "could not be read", "/f: EIO"},
		{`[ $1 != unlock ] || exec touch "$0.unlocked"; [ -e "$0.unlocked" ] || exit 11;` + saved, "abc", "<nil>", "is locked"},
		{retry + "The specified bucket does not exist.; while :; do :; done", "", "no restic repository", ""},
		{"while :; do " + retry + "refused; done", "", "cannot open the repository: refused", "retrying"},
		{"exit 0", "", "reported no snapshot", ""},
		{"exit 3", "", "reported no snapshot", ""},
		{"exit 12", "", "wrong repository password", ""},
		{"echo retrying >&2; echo Fatal: no space >&2; exit 1", "", "restic backup: no space", "restic: retrying"},
		{"kill -9 $$", "", "killed", ""},
	} {
		r, lines, err := open(t, "restic 0.18.0", c.script)
		if err != nil {
			t.Fatal(err)
		}
		s, err := r.Backup(t.Context(), Source{})
		if s.SnapshotID != c.id || !strings.Contains(fmt.Sprint(err), c.err) || !strings.Contains(fmt.Sprint(*lines), c.report) {
			t.Errorf("got %q, %v, %q; want %+v", s.SnapshotID, err, *lines, c)
		}
	}
}

func TestLocalDir(t *testing.T) {
	t.Chdir("/")
	for location, want := range map[string]string{"r": "/r", "local:a:b": "/a:b", "/a:b": "/a:b", "s3:http://host/b": "", "sftp:host:/r": ""} {
		if got := LocalDir(location); got != want {
			t.Errorf("LocalDir(%q) = %q, want %q", location, got, want)
		}
	}
}

// The messages do not depend on how the pipe splits the output.
func FuzzOutput(f *testing.F) {
	f.Add([]byte("{\"message_type\":\"error\",\"item\":\"f\"}\n\nFatal: x\r\n[]\n"), uint8(3))
	f.Fuzz(func(t *testing.T, output []byte, size uint8) {
		parse := func(size int) (all []message) {
			w := lineWriter{mu: new(sync.Mutex), handle: func(line []byte) { all = append(all, parseMessage(line)) }}
			for piece := range slices.Chunk(output, size+1) {
				if _, err := w.Write(piece); err != nil {
					t.Fatal(err)
				}
			}
			return all
		}
		if got, want := parse(int(size)), parse(len(output)); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
