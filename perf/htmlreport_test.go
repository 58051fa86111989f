package perf

import (
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/claudefs/claudefs/internal/latency"
)

func TestWriteHTML(t *testing.T) {
	wire := strings.NewReplacer(`"io", "size": "1MiB"`, `"wire"`, `"engines": ["native"], "rw": "randread", "bs": "4KiB", "depth": [4]`,
		`"jobs": [{"op": "call", "depth": 4}]`, `"engine": "native"`, `"engine": "wire"`, `"of": {"depth": "4"}`, `"of": {"engine": "wire"}`,
		"some latency", "latency <b>of</b> calls").Replace(ioTargets)
	files, err := ReadTargets(fstest.MapFS{"a.json": {Data: []byte(wire)}})
	if err != nil {
		t.Fatal(err)
	}
	rep, err := RunGate(t.Context(), GateConfig{Name: "some", Files: files, Dir: t.TempDir(), Histograms: true})
	if err != nil {
		t.Fatal(err)
	}
	var page strings.Builder
	if err := rep.WriteHTML(&page); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"none failed", "latency &lt;b&gt;of", "op=call/depth=4/engine=wire", "as their callers saw them", "<rect"} {
		if !strings.Contains(page.String(), want) {
			t.Errorf("no %q in the page", want)
		}
	}
	for _, other := range []string{"http:", "https:", "src=", "url(", "%!"} {
		if strings.Contains(strings.ReplaceAll(page.String(), "http://www.w3.org/2000/svg", ""), other) { // that one is a name
			t.Errorf("the page needs something else: %s", other)
		}
	}
}

func TestDraw(t *testing.T) {
	h := new(latency.Histogram)
	h.Record(time.Nanosecond, 1)
	h.Record(time.Millisecond, 1000)
	h.Record(time.Hour, 1)
	figure := string(draw("some", h))
	// The outliers are one pixel high, at the two edges.
	want := regexp.MustCompile(`viewBox="0 0 752 78".*<rect class="bar" x="0" [^>]*height="1"/><rect [^>]*height="64"/><rect class="bar" x="744" [^>]*height="1"/>`)
	if !want.MatchString(figure) || strings.Count(figure, "<rect") != 3 {
		t.Errorf("got %s", figure)
	}
}
