package main

import (
	"fmt"
	"os"
	"testing"
)

func TestLookUpUserAsksGetent(t *testing.T) {
	dir := t.TempDir()
	const getent = `#!/bin/sh
case "$2 $3" in
"passwd ada 9" | "passwd 70001") echo "ada 9:*:70001:500::/:";;
"initgroups ada 9") echo "ada 9     600 500 700";;
*) exit 2
esac`
	if err := os.WriteFile(dir+"/getent", []byte(getent), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	for text, want := range map[string]string{"ada 9": "70001 [500 600 700]", "70001": "70001 [500 600 700]", "70002": "70002 [65534]"} {
		if uid, gids, err := lookUpUser(t.Context(), text); err != nil || fmt.Sprint(uid, gids) != want {
			t.Errorf("%s: got %d %v, error %v, want %s", text, uid, gids, err, want)
		}
	}
}
