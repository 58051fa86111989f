package sshhost

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

func TestUnitsPassSystemdAnalyze(t *testing.T) {
	m, target := boot(t, "127.0.0.2")
	h := newHost(t, target)
	installUnits(t, m)
	m.Shell("", "for name in cfs cfs-s3 cfs-conduit cfs-dev smbd; do ln -sf /usr/bin/true /usr/local/bin/$name; done")
	const verify = `systemd-analyze verify --man=no --recursive-errors=no "$1"`
	phase, err := topology.Phase(2)
	must(t, err)
	services := []topology.Service{{Name: topology.WatchService, Args: []string{"cfs-dev", "watch"}}}
	for _, n := range phase.Nodes {
		services = append(services, phase.Services(n, topology.Variant{Generation: "1"})...)
	}
	for _, svc := range services {
		must(t, h.Install(t.Context(), provider.Service{Name: svc.Name, Args: svc.Args, Env: svc.Env}))
		if out, err := m.Try("", verify, unitName(svc.Name)); err != nil || out != "" {
			t.Errorf("%s: %v: %s", svc.Name, err, out)
		}
	}
	unit := m.Shell("", "cat /etc/systemd/system/"+unitName(topology.SMBService))
	for right, wrong := range map[string]string{"KillMode=": "KilMode=", "Restart=no": "Restart=ever", `"smbd"`: `"smbe"`} {
		if _, err := m.Try(strings.Replace(unit, right, wrong, 1), `cat >"$1"; `+verify, "/run/test.service"); err == nil {
			t.Errorf("systemd-analyze accepted %s", wrong)
		}
	}
}

func TestInvalidDefinitions(t *testing.T) {
	h := New(Config{}) // It must not connect.
	for _, svc := range []provider.Service{
		{Name: "../x", Args: []string{"true"}},
		{Name: "a*", Args: []string{"true"}},
		{Name: "a"},
		{Name: "a", Args: []string{"+true"}},
		{Name: "a", Args: []string{"true", "\x00"}},
		{Name: "a", Args: []string{"true"}, Env: []string{"hunter2"}},
		{Name: "a", Args: []string{"true"}, Env: []string{"A\nB=hunter2"}},
		{Name: "a", Args: []string{"true"}, Env: []string{"A=hunter2\xff"}},
	} {
		if err := h.Install(t.Context(), svc); !errors.Is(err, cfs.Invalid) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("Install(%+v) returned %v", svc, err)
		}
	}
}

const statusSample = `MainPID=7
Id=claudefs-dev-up.service
ActiveState=active
SubState=running
Job=

MainPID=0
Id=claudefs-dev-queued.service
ActiveState=inactive
SubState=dead
Job=12

MainPID=0
Id=claudefs-dev-pausing.service
ActiveState=activating
SubState=auto-restart
Job=

MainPID=0
Id=claudefs-dev-off.service
ActiveState=failed
SubState=failed
Job=

off.stopped=
off.exit=timeout killed KILL
pausing.exit=signal killed KILL
`

func TestParseStatus(t *testing.T) {
	want := map[string]provider.ServiceStatus{
		"up": {State: provider.Running, PID: 7}, "queued": {State: provider.Starting},
		"pausing": {State: provider.Dead, Exit: "killed by SIGKILL"}, "off": {State: provider.Stopped},
	}
	if got := parseStatus(statusSample); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func FuzzParseStatus(f *testing.F) {
	f.Add(statusSample)
	f.Fuzz(func(t *testing.T, text string) {
		for name, status := range parseStatus(text) {
			if checkName(name) != nil || status.State == "" || status.PID < 0 || strings.ContainsAny(status.Exit, "\x1b\n") {
				t.Errorf("%q has the status %+v", name, status)
			}
		}
	})
}
