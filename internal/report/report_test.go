package report

import (
	"errors"
	"regexp"
	"strings"
	"testing"
)

func TestText(t *testing.T) {
	var out strings.Builder
	err := errors.Join(WriteTable(&out, [][]string{{"NAME", "N"}, {"a\tb", "1"}, {"c", "22"}}), WriteJSON(&out, []string{"\u202e"}, ""))
	const want = `NAME    N
"a\tb"  1
c       22
["\u202e"]
`
	if err != nil || out.String() != want {
		t.Errorf("got %v and\n%swant\n%s", err, &out, want)
	}
}

func TestPageEscapesText(t *testing.T) {
	const text = "<b>%s\"\x1b"
	p := Page{
		Title: text, Outcome: Bad.Badge(text), Summary: []string{text}, Notes: []string{text},
		Targets: []Target{{text, text, text, Good.Badge(text), HTMLf("%s", text)}},
		Body:    Table([]string{text}, strings.Fields, text),
	}
	page := string(p.HTML())
	if bad := regexp.MustCompile("<b>|%!|\x1b|script-src").FindString(page); bad != "" {
		t.Errorf("the page contains %q", bad)
	}
	if n := strings.Count(page, "&lt;b&gt;%s&#34;"); n != 12 {
		t.Errorf("the page shows the text %d times, want 12", n)
	}
	if p.Scripts = true; !strings.Contains(string(p.HTML()), "script-src 'unsafe-inline'") {
		t.Error("the page forbids scripts although Scripts is set")
	}
}
