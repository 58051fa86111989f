package nfscmd

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func TestCheckService(t *testing.T) {
	for _, prefix := range []string{"", "nfs-"} {
		for args, want := range map[string]string{
			"--service a --listen 192.0.2.10":                                "",
			"--service a --listen 192.0.2.10:2051 --health :2050":            "",
			"--service a --listen 2001:db8::10 --health [::1]:2050":          "",
			"--listen 192.0.2.10 --health 192.0.2.10:2050":                   "",
			"--service A --listen 192.0.2.10":                                "invalid service name",
			"--service a":                                                    "IP address in --listen",
			"--service a --listen 0.0.0.0":                                   "IP address in --listen",
			"--service a --listen nfs.example":                               "IP address in --listen",
			"--service a --listen 192.0.2.10 --health 192.0.2.10:2050":       "--health",
			"--service a --listen 2001:db8::a --health [2001:db8:0::A]:2050": "--health",
		} {
			args, want = strings.ReplaceAll(args, "--", "--"+prefix), strings.ReplaceAll(want, "--", "--"+prefix)
			var f Flags
			fl := pflag.NewFlagSet("", pflag.ContinueOnError)
			f.Add(fl, prefix)
			if err := fl.Parse(strings.Fields(args)); err != nil {
				t.Fatalf("%s: %v", args, err)
			}
			if err := f.Check(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s: error %v, want %q", args, err, want)
			}
		}
	}
}
