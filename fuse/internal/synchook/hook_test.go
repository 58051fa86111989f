package synchook

import (
	"os"
	"strings"
	"testing"
)

func TestHelperStartsNoHelper(t *testing.T) {
	defer func(args []string) { os.Args = args }(os.Args)
	os.Args = []string{helperName, "/mnt"}
	if _, err := Start("/mnt", nil, nil); err == nil || !strings.Contains(err.Error(), "RunHelper") {
		t.Errorf("got error %v, want one that names RunHelper", err)
	}
}
