package admincmd

import (
	"testing"

	"github.com/claudefs/claudefs/cmd/cfs/internal/exclude"
)

func TestOnlyPlainPatternsMayMatchNothing(t *testing.T) {
	for _, text := range []string{"*.keep", "best_model-2.pt", "**/.cache/models", "c++", "r\u00e9sultats*", "run[0-9]*", "[^.]*.pt", "./a/b"} {
		if advice := likelySlip(exclude.Pattern{Text: text}); advice != "" {
			t.Errorf("%q is refused: %s", text, advice)
		}
	}
	for _, text := range []string{
		"'*.keep'", `"*.keep"`, "\u201c*.keep\u201d", "*.keep\r", "\ufeff*.keep", "*.keep\u00a0", " *.keep", "*.keep\t*.pt", "*.keep\xff",
		"*.keep,*.pt", "*.keep|*.pt", "*.keep;*.pt", "*.keep:*.pt", "*.{keep,pt}", `\*.keep`, `.*\.keep`, "^keep*", "$KEEP*", "~/keep*", "[!a]*",
		"--exclude=*.keep", "a[1]", "a/b",
	} {
		if likelySlip(exclude.Pattern{Text: text}) == "" {
			t.Errorf("%q may match nothing", text)
		}
	}
}
