package supervisor

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func parse(t *testing.T, line string) settings {
	t.Helper()
	s, _, err := parseSettings(strings.Fields(line))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSameGeneration(t *testing.T) {
	const base = "--server=a,b --path=/k8s --options=noatime --tls=off "
	for change, want := range map[string]bool{
		"--token other": true, "--path /k8s/": true, "--server=c": true,
		"--path=/other": false, "-o ro": false, "--commit-on-close": false, "--options=noatime,cache_dir=/ssd": false,
	} {
		if got := parse(t, base).sameGeneration(parse(t, base+change)); got != want {
			t.Errorf("with %s: got %v", change, got)
		}
	}
	if parse(t, "--server=a").sameGeneration(parse(t, "--server=b")) {
		t.Error("without a certificate, other servers may be another cluster")
	}
	if !parse(t, "--server=a --identity-dir=/i").sameGeneration(parse(t, "--server=b --identity-dir=/i")) {
		t.Error("a certificate belongs to one cluster")
	}
}

func TestWithFixed(t *testing.T) {
	fixed := map[string]string{
		"the cluster": "a (00)", "--path": "/old", "--identity-dir": "/i", "--coherence": "close-to-open", "--read-ahead": "2097152",
		"option noatime": "true", "option ro": "false", "option uid": "7", "option gid": "", "option context": `context="a,b"`,
	}
	got := parse(t, "--path=/new --cache-dir=/ssd --tls=off -o ro,cache_size=1GiB,uid=7,gid=8").withFixed(fixed)
	want := parse(t, `--path=/old --identity-dir=/i --tls=off --tls=on -o cache_size=1GiB,uid=7,read_ahead=2097152,context="a,b",noatime`)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	if again := want.withFixed(fixed); !again.sameGeneration(want) {
		t.Errorf("matching settings became %+v", again)
	}
}

func FuzzParseSettings(f *testing.F) {
	f.Add(`--server a,b --token=@/t -o noatime,context="a,b",metrics=:1 --commit-on-close --path`)
	f.Add(`--server=a --path=k8s --options=cache_dir=/ssd --recovery-dir /r`)
	f.Fuzz(func(t *testing.T, line string) {
		s, _, err := parseSettings(strings.Fields(line))
		if err != nil {
			return
		}
		if again, _, err := parseSettings(s.args()); err != nil || !slices.Equal(again.args(), s.args()) {
			t.Errorf("%q became %q, %v", s.args(), again.args(), err)
		}
	})
}
