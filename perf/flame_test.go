package perf

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/bpf"
)

// stackOf is a stack of functions; those of the kernel begin with "k:".
func stackOf(pid int, t time.Duration, names ...string) bpf.Stack {
	s := bpf.Stack{PID: pid, Time: t}
	for _, name := range names {
		name, kernel := strings.CutPrefix(name, "k:")
		s.Frames = append(s.Frames, bpf.Frame{Name: name, Kernel: kernel})
	}
	return s
}

// texts are the character data of a well-formed document by the elements that hold them.
func texts(t *testing.T, document []byte) map[string][]string {
	t.Helper()
	found := map[string][]string{}
	var open []string
	for d := xml.NewDecoder(bytes.NewReader(document)); ; {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return found
		}
		if err != nil {
			t.Fatal(err)
		}
		switch token := token.(type) {
		case xml.StartElement:
			open = append(open, token.Name.Local)
		case xml.EndElement:
			open = open[:len(open)-1]
		case xml.CharData:
			if len(open) > 0 && strings.TrimSpace(string(token)) != "" {
				name := open[len(open)-1]
				found[name] = append(found[name], string(token))
			}
		}
	}
}

func TestFlame(t *testing.T) {
	const ours = "github.com/claudefs/claudefs/"
	f := newFlame("Where <threads> ran", &bpf.Profile{
		Commands: map[int][]byte{7: []byte("/usr/bin/cfs\x00server\x00--node-id\x002\x00")},
		Lost:     10 * time.Millisecond,
		Stacks: []bpf.Stack{
			stackOf(7, 30*time.Millisecond, "runtime.goexit", ours+"wire.(*Conn).serve", "k:vfs_read.part.0"),
			stackOf(7, 40*time.Millisecond, "runtime.goexit", ours+"wire.(*Conn).serve"),
			stackOf(7, 20*time.Millisecond, "runtime.goexit", "github.com/cockroachdb/pebble/v2.(*iter[go.shape.*uint8]).Next"),
			stackOf(8, 5*time.Microsecond, "main.main"), // too narrow to be seen
		},
	})
	var svg bytes.Buffer
	if err := f.WriteSVG(&svg); err != nil {
		t.Fatal(err)
	}
	found := texts(t, svg.Bytes())
	want := []string{
		"all\n100ms, 100.0 %",
		"cfs server 2\n90ms, 90.0 %",
		"runtime.goexit\n90ms, 90.0 %",
		"wire.(*Conn).serve\n70ms, 70.0 %; self 40ms, 40.0 %",
		"vfs_read\n30ms, 30.0 %",
		"pebble.(*iter[…]).Next\n20ms, 20.0 %",
		"dropped stacks (table full)\n10ms, 10.0 %",
	}
	if got := strings.Join(found["title"], "\n\n"); got != strings.Join(want, "\n\n") {
		t.Errorf("the functions are\n%s", got)
	}
	all := strings.Join(found["text"], "|")
	for _, text := range []string{"Where <threads> ran", "ClaudeFS 40.0 %", "libraries 20.0 %", "kernel 30.0 %", "|vfs_read|", "|dropped stacks ("} {
		if !strings.Contains(all, text) {
			t.Errorf("there is no %q in %q", text, all)
		}
	}

	var page bytes.Buffer
	if err := f.WriteHTML(&page); err != nil {
		t.Fatal(err)
	}
	if !bytes.HasSuffix(page.Bytes(), svg.Bytes()) || !bytes.Contains(page.Bytes(), []byte("<title>Where &lt;threads&gt; ran</title>")) {
		t.Error("the page does not hold the title and the image")
	}
	for _, other := range []string{"src=", "href=", "url(", "import "} {
		if bytes.Contains(page.Bytes(), []byte(other)) {
			t.Errorf("the page needs another file: it has %q", other)
		}
	}
}

func TestFitting(t *testing.T) {
	for _, c := range []struct {
		name string
		room int // characters
		want string
	}{
		{"client.(*Client).put", 20, "client.(*Client).put"},
		{"client.(*Client).put", 19, "(*Client).put"},
		{"client.(*Client).put", 12, "put"},
		{"client.(*Client).prepare", 5, "prep…"},
		{"client.put.func12", 11, "put.func12"},
		{"client.put.func12", 6, "put.f…"},
		{"schedule", 2, ""},
	} {
		if got := fitting(c.name, 6.01+flameCharWidth*float64(c.room)); got != c.want {
			t.Errorf("%s in %d characters is %q, want %q", c.name, c.room, got, c.want)
		}
	}
}

func TestIdle(t *testing.T) {
	const loop, enter = "github.com/claudefs/claudefs/iopath.(*Loop).run", "github.com/claudefs/claudefs/iopath.(*queues).enter"
	for _, c := range []struct {
		stack bpf.Stack
		want  bool
	}{
		{stackOf(1, 1, "runtime.mcall", "runtime.schedule", "runtime.findRunnable", "k:schedule"), true},
		{stackOf(1, 1, loop, enter, "k:schedule"), true},
		{stackOf(1, 1, loop, "main.serve", enter, "k:schedule"), false},
		{stackOf(1, 1, "k:io_wq_worker", "k:io_worker_handle_work", "k:schedule_timeout"), false},
		{stackOf(1, 1), false},
	} {
		if got := idle(c.stack); got != c.want {
			t.Errorf("%v is idle: %v", c.stack.Frames, got)
		}
	}
}
