package healthcheck

import (
	"flag"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
)

var update = flag.Bool("update", false, "rewrite the page of runbooks")

const (
	pagePath = "../../docs/reference/health.md"
	// pageMarker ends the part of the page that is written by hand.
	pageMarker = "<!-- The rest is generated: go test ./internal/healthcheck -run Page -update -->\n"
)

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestEveryCodeHasOneRow(t *testing.T) {
	var declared, listed []Code
	for _, m := range regexp.MustCompile(`Code = "(.*)"`).FindAllStringSubmatch(readFile(t, "codes.go"), -1) {
		declared = append(declared, Code(m[1]))
	}
	for _, c := range table {
		if !cfs.ValidCheckCode(string(c.Code)) || c.Summary == "" || c.Action == "" || slices.Contains(listed, c.Code) {
			t.Errorf("invalid or repeated row %+v", c)
		}
		if c.Mutable() && strings.Contains(string(c.Code), "lost") {
			t.Errorf("%s can be muted", c.Code)
		}
		listed = append(listed, c.Code)
	}
	if !slices.Equal(declared, listed) || len(table) > cfs.MaxMutes {
		t.Errorf("the constants are %q, but the table has %q", declared, listed)
	}
}

// runbook returns the section of the page for a check.
func runbook(c Check) string {
	action := regexp.MustCompile(`"([^"]*)"`).ReplaceAllString(c.Action, "`$1`")
	text := fmt.Sprintf("\n### %s\n\n%s %s", c.Code, c.Summary, action)
	if c.Procedure != "" {
		text += fmt.Sprintf(" [Details](%s).", strings.Replace(path.Join("../operate", c.Procedure), "../reference/", "", 1))
	}
	if c.External {
		text += " *Alert only.*"
	}
	if c.unmutable {
		text += " *No mute.*"
	}
	return text + "\n"
}

func TestPageHasEveryRunbook(t *testing.T) {
	page := readFile(t, pagePath)
	want, _, _ := strings.Cut(page, pageMarker)
	want += pageMarker
	for i, c := range table {
		if i == 0 || c.Severity != table[i-1].Severity {
			want += "\n## " + strings.ToUpper(string(c.Severity[:1])) + string(c.Severity[1:]) + "\n"
		}
		want += runbook(c)
	}
	if *update {
		if err := os.WriteFile(pagePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if page != want {
		t.Error("the page is out of date: run go test ./internal/healthcheck -run Page -update")
	}
}

func TestAlertsLinkToRunbooksAndObeyMutes(t *testing.T) {
	links := map[string]string{} // by alert
	for _, rule := range strings.Split(readFile(t, "../../deploy/monitoring/alerts.yml"), "- alert: ")[1:] {
		name, _, _ := strings.Cut(rule, "\n")
		_, link, _ := strings.Cut(rule, "runbook_url: ")
		link, _, _ = strings.Cut(link, "\n")
		page, code, _ := strings.Cut(strings.Trim(link, "'"), "#")
		links[name] = code
		switch c, ok := Find(Code(code)); {
		case page != runbookPage:
			t.Errorf("%s links to %q", name, link)
		case code == "{{ $labels.code }}":
			if links[name] = ""; !strings.Contains(rule, `{alert="`+name+`"}`) || !strings.Contains(rule, "unless on (job, code)") {
				t.Errorf("%s does not select its checks, or ignores their mutes", name)
			}
		case !ok:
			t.Errorf("%s links to %q, which is no check", name, code)
		case (c.Mutable() || c.Planned) && !strings.Contains(rule, `unless on (job) claudefs_cluster_check_silenced{code="`+code+`"} == 1`):
			t.Errorf("%s fires although %s is silenced", name, code)
		}
	}
	for _, c := range table {
		if code, ok := links[c.Alert()]; !ok || code != string(c.Code) && (code != "" || c.External) {
			t.Errorf("%s has the alert %s, which is missing or links to %q", c.Code, c.Alert(), code)
		}
	}
}
