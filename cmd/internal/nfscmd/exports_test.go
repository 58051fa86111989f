package nfscmd

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/vfs"
)

// describe returns the exports in the order in which the gateway searches them.
func describe(l *exportList) string {
	var lines []string
	for _, e := range l.exports() {
		line := fmt.Sprint(e.Path, " ", e.Clients)
		for _, o := range []struct {
			set  bool
			name string
		}{
			{e.ReadOnly, "ro"}, {e.Secure, "secure"}, {e.ResolveGroups, "groups"},
			{e.Squash == vfs.SquashNone, "none"}, {e.Squash == vfs.SquashAll, "all"},
			{e.AnonUID+e.AnonGID != 0, fmt.Sprint(e.AnonUID, ":", e.AnonGID)},
		} {
			if o.set {
				line += " " + o.name
			}
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "; ")
}

var validExports = map[string]string{
	"":                                        "",
	"/data/":                                  "/data [::1/128 127.0.0.0/8] secure",
	"/data(ro)":                               "/data [::1/128 127.0.0.0/8] ro secure",
	"/data(insecure)":                         "/data [::1/128 127.0.0.0/8]",
	"/d 127.0.0.1 ::1(insecure)":              "/d [::1/128]; /d [127.0.0.1/32] secure",
	"/ *(no_root_squash)":                     "/ [0.0.0.0/0 ::/0] secure none",
	`"/a b,(c)" 10.0.0.1`:                     "/a b,(c) [10.0.0.1/32] secure",
	"/d 10.0.0.1,10.0.0.2,":                   "/d [10.0.0.1/32 10.0.0.2/32] secure",
	"/d\t10.1.2.3/255.255.0.0\r\n":            "/d [10.1.0.0/16] secure",
	"/d [fd00::]/64(secure, sync)":            "/d [fd00::/64] secure",
	"/d 10.0.0.1 /d 10.0.0.1":                 "/d [10.0.0.1/32] secure",
	"/d 10.0.0.0/8 10.0.0.5(ro)":              "/d [10.0.0.5/32] ro secure; /d [10.0.0.0/8] secure",
	"/d(ro,secure) 10.0.0.1 10.0.0.2(rw)":     "/d [10.0.0.1/32] ro secure; /d [10.0.0.2/32] secure",
	"/d(insecure) 10.0.0.1 127.0.0.1(secure)": "/d [10.0.0.1/32]; /d [127.0.0.1/32] secure",
	"/a ::1(resolve_groups,ro),/b ::1":        "/a [::1/128] ro secure groups; /b [::1/128] secure",
	"/d ::1(all_squash,no_root_squash,anonuid=7,anongid=8)": "/d [::1/128] secure all 7:8",
}

var invalidExports = map[string]string{
	"data":                    "must start with /",
	"/my dir":                 `invalid client "dir"`,
	"/d client-1(rw)":         "host names are not supported",
	"/d 10.0.0.*":             "invalid client",
	"/d 10.0.0.1 (ro)":        "remove the space",
	"/d (rw)":                 "write * for all clients",
	"/d 10.0.0.1(ro":          "missing closing parenthesis",
	"/d 10.0.0.1(ro)10.0.0.2": "missing space",
	`"/d`:                     "missing closing quote",
	`/d ""`:                   "invalid client",
	"/d 10.0.0.0/33":          "from 0 to 32",
	"/d 10.0.0.0/":            "from 0 to 32",
	"/d 10.0.0.0/255.0.255.0": "from 0 to 32",
	"/d(ro,rw)":               "contradict",
	"/d(async)":               `unsupported option "async"`,
	"/d(sec=krb5)":            `unsupported option "sec=krb5"`,
	"/d(anonuid=0)":           "invalid anonuid",
	"/d(anongid=-2)":          "invalid anongid",
	"/d ::1 /d/ ::1(ro)":      "listed twice",
	"/d\x1b[2J":               "control character",
}

func TestExports(t *testing.T) {
	for text, want := range validExports {
		var l exportList
		if err := l.Set(text); err != nil || describe(&l) != want {
			t.Errorf("%q: got %q, %v; want %q", text, describe(&l), err, want)
		}
	}
	for text, want := range invalidExports {
		var l exportList
		if err := l.Set(text); err == nil || !strings.Contains(err.Error(), want) || len(l.rules) > 0 {
			t.Errorf("%q: got %v and %d rules, want an error with %q", text, err, len(l.rules), want)
		}
	}
}

func TestExportLimit(t *testing.T) {
	var l exportList
	for i := range maxRules + 1 {
		if err := l.Set(fmt.Sprintf("/d fd00::%x", i)); (err != nil) != (i == maxRules) {
			t.Fatalf("client %d: %v", i, err)
		}
	}
}

func FuzzExports(f *testing.F) {
	for _, cases := range []map[string]string{validExports, invalidExports} {
		for text := range cases {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		var l exportList
		if err := l.Set(text); err != nil {
			return
		}
		once := l.exports()
		for _, e := range once {
			if !strings.HasPrefix(e.Path, "/") || len(e.Clients) == 0 || !e.Clients[0].IsValid() {
				t.Fatalf("invalid export %+v", e)
			}
		}
		if err := l.Set(text); err != nil || !reflect.DeepEqual(l.exports(), once) {
			t.Fatalf("repeating the exports changed them: %v", err)
		}
	})
}

func TestAddressFlags(t *testing.T) {
	for args, want := range map[string]string{
		"":                                      ":2049 true",
		"--listen 127.0.0.1":                    "127.0.0.1:2049 true",
		"--listen ::1 --portmap off":            "[::1]:2049 false",
		"--listen :20490":                       ":20490 false",
		"--listen :20490 --portmap true":        ":20490 true",
		"--listen unix:/run/nfs":                "NFS needs a TCP address",
		"--portmap maybe":                       "want on, off or auto",
		"--advertise 0.0.0.0":                   "clients cannot connect",
		"--advertise 127.0.0.1 --lease-time 2h": "from 1s to 1h",
	} {
		var f Flags
		fl := pflag.NewFlagSet("", pflag.ContinueOnError)
		f.Add(fl, "")
		err := fl.Parse(strings.Fields(args))
		if err == nil {
			err = f.Check()
		}
		got := fmt.Sprint(f.Listen(), " ", f.portmap.enabled(f.listen.port))
		if err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %q, %v; want %q", args, got, err, want)
		}
	}
}
