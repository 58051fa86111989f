package reconcile

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/printable"
)

const (
	// pollTimeout limits the requests that every pass makes to a host.
	pollTimeout = 20 * time.Second
	// actionTimeout limits the setup and start of a service.
	actionTimeout = time.Minute
	// startTimeout is how long a service may run before it is ready.
	startTimeout = 5 * time.Minute
	// stableAfter is how long a service must be ready before its back-off is reset.
	stableAfter = 10 * time.Second
	// alarmAttempts is the number of failed starts in a row that raises an alarm.
	alarmAttempts = 6
	// unreachableAlarm is how long a host may be unreachable without an alarm. It allows for a boot.
	unreachableAlarm = 10 * time.Minute
	// watchdogTimeout is how long a service may fail its own liveness check before it is killed.
	watchdogTimeout = 30 * time.Second
	// checkInterval is the time between the checks of a service that has no liveness check of its own.
	checkInterval = watchdogTimeout / 3
)

// host is the loop that supervises one instance.
type host struct {
	provider.Host
	w    *watcher
	node topology.Node
	inst provider.Instance

	// tags is the view of the current pass, so that a command line and the decision to run it agree.
	tags map[string]string

	reached   time.Time // when the host last responded
	hostsFile []byte    // as last written
	samba     *samba    // nil until it has been looked for, on the gateway host
	client    protocolClient
	units     map[string]*unit
	actions   sync.WaitGroup
}

// unit is the supervisor's record of one service.
type unit struct {
	retry      backoff
	restarts   int
	readySince time.Time // zero unless the service is ready
	problem    string
	action     chan error // not nil while a start or a check runs in the background
	checking   bool       // the action is a check
	checked    time.Time  // when the last check began
	responded  time.Time  // when the process last passed a check
	pid        int
	startedAt  time.Time // when pid was first seen
}

func newHost(w *watcher, node topology.Node, inst provider.Instance) *host {
	return &host{Host: w.Provider.Host(inst), w: w, node: node, inst: inst, reached: time.Now(), units: map[string]*unit{}}
}

func (h *host) run(ctx context.Context) {
	repeat(ctx, func() time.Duration {
		report := h.pass(ctx)
		h.w.mu.Lock()
		defer h.w.mu.Unlock()
		if h.w.instances[h.node.Name].ID == h.inst.ID {
			h.w.reports[h.inst.ID] = report
		}
		return hostInterval
	})
	h.actions.Wait()
	h.w.setAlarm(h.inst.ID, "")
	h.w.setAlarm(h.inst.ID+" setup", "")
	for name := range h.units {
		h.w.setAlarm(h.inst.ID+"/"+name, "")
	}
}

func (h *host) pass(ctx context.Context) NodeStatus {
	report := NodeStatus{Node: h.node, Instance: &h.inst}
	// The statuses must be newer than the actions that have ended, or one exit would count twice.
	for _, u := range h.units {
		u.collect()
	}
	statuses, err := h.poll(ctx)
	if err != nil {
		report.Problem = printable.Error(err)
		if time.Since(h.reached) > unreachableAlarm {
			h.w.setAlarm(h.inst.ID, fmt.Sprintf("%s (%s) is unreachable: %s; terminate the instance to have it replaced",
				h.node.Name, h.inst.ID, report.Problem))
		}
		return report
	}
	h.reached, report.responded = time.Now(), true
	h.w.setAlarm(h.inst.ID, "")

	h.tags = h.w.allTags()
	variant := topology.Variant{Generation: h.tags[foundedTag(topology.SiteA)]}
	variant.Replacement = h.tags[founderTag(h.node.Name)] != h.inst.ID
	for _, svc := range h.w.Topology.Services(h.node, variant) {
		if svc.Name == topology.SMBService && h.samba.missing != "" {
			report.Notes = append(report.Notes, "no SMB gateway: "+h.samba.missing)
			continue
		}
		report.Services = append(report.Services, h.supervise(ctx, svc, statuses))
	}
	if h.node.Role == topology.ProtocolClient {
		h.setUpProtocolClient(ctx, &report)
	}
	return report
}

// poll keeps the host's name table current, and returns the statuses of its services.
func (h *host) poll(ctx context.Context) (map[string]provider.ServiceStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	statuses, err := h.Services(ctx)
	if err != nil {
		// A reboot may reset the name table.
		h.hostsFile = nil
		return nil, err
	}
	if h.hostsFile == nil {
		if err := h.setUpShell(ctx); err != nil {
			return nil, fmt.Errorf("write the host's settings: %w", err)
		}
	}
	if want := h.w.hostsFile(); !bytes.Equal(want, h.hostsFile) {
		// Resolvers see either table, never a part of one.
		const script = `cat >/etc/hosts.new && chmod 644 /etc/hosts.new && mv /etc/hosts.new /etc/hosts`
		if _, err := provider.Pipe(ctx, h, want, "sh", "-c", script); err != nil {
			return nil, fmt.Errorf("write /etc/hosts: %w", err)
		}
		h.hostsFile = want
	}
	if h.samba == nil && h.node == h.w.Topology.Gateway() {
		if h.samba, err = detectSamba(ctx, h); err != nil {
			return nil, err
		}
	}
	return statuses, nil
}

// hostsFile returns /etc/hosts for the current instances. It keeps an entry for a node without an
// instance, so that its name is never looked up elsewhere.
func (w *watcher) hostsFile() []byte {
	w.mu.Lock()
	instances := maps.Clone(w.instances)
	w.mu.Unlock()
	text := []byte("# Written by cfs-dev watch.\n127.0.0.1 localhost\n::1 localhost\n")
	for _, n := range w.Topology.Nodes {
		addr := unusedAddr
		if inst, ok := instances[n.Name]; ok {
			addr = inst.Addr.String()
		}
		text = fmt.Appendf(text, "%s %s\n", addr, n.Name)
	}
	return text
}

// unusedAddr is a broadcast address, to which a TCP connection fails at once and sends nothing.
const unusedAddr = "255.255.255.255"

// supervise takes the next step for one service.
func (h *host) supervise(ctx context.Context, svc topology.Service, statuses map[string]provider.ServiceStatus) ServiceStatus {
	if h.units[svc.Name] == nil {
		h.units[svc.Name] = new(unit)
	}
	u, now := h.units[svc.Name], time.Now()
	status, installed := statuses[svc.Name]
	if !installed {
		status.State = Waiting
	}
	u.observe(&status, needsCheck(svc), now)

	switch blocked := h.blocked(svc, statuses); {
	case u.action != nil || status.State == provider.Stopped:
	case status.PID != 0 && h.obsolete(svc):
		h.background(ctx, u, func(ctx context.Context) error { return h.Signal(ctx, svc.Name, syscall.SIGTERM) })
	case status.State == provider.Starting && now.Sub(u.startedAt) > startTimeout:
		u.problem, u.retry.attempts = fmt.Sprintf("not ready after %v", startTimeout), max(u.retry.attempts, alarmAttempts)
		h.kill(ctx, svc, u)
	case status.State == provider.Starting || status.State == provider.Running:
		h.check(ctx, svc, u, now)
	case blocked != "":
		u.problem = blocked
	case u.retry.due(now):
		if status.Exit != "" {
			u.restarts++
			u.problem = printable.Escape(status.Exit)
			h.w.ServiceLog.Warn("restarting a service", "node", h.node.Name, "service", svc.Name, "cause", status.Exit)
		}
		u.retry.attempt(now)
		h.background(ctx, u, func(ctx context.Context) error { return h.start(ctx, svc) })
	}

	alarm := ""
	if u.retry.attempts >= alarmAttempts && u.readySince.IsZero() && status.State != provider.Stopped && State(h.tags[stateTag]) == StateUp {
		alarm = fmt.Sprintf(`%s on %s keeps failing: %s; see "cfs-dev logs --agent %[2]s/%[1]s"`, svc.Name, h.node.Name, u.problem)
	}
	h.w.setAlarm(h.inst.ID+"/"+svc.Name, alarm)
	report := ServiceStatus{Name: svc.Name, State: status.State, PID: status.PID, Restarts: u.restarts}
	if status.State != provider.Running && status.State != provider.Stopped {
		report.Problem = u.problem
	}
	return report
}

// observe updates the record from a status. A service that needs checks is Starting until it has
// passed one.
func (u *unit) observe(status *provider.ServiceStatus, checked bool, now time.Time) {
	if status.PID != u.pid || status.PID == 0 {
		u.pid, u.startedAt, u.responded, u.readySince = status.PID, now, time.Time{}, time.Time{}
	}
	if checked && status.State == provider.Running && u.responded.IsZero() {
		status.State = provider.Starting
	}
	switch {
	case status.State != provider.Running:
		u.readySince = time.Time{}
	case u.readySince.IsZero():
		u.readySince = now
	case now.Sub(u.readySince) >= stableAfter:
		u.retry = backoff{}
	}
}

// background runs an action for a service, without delaying the host's other services.
func (h *host) background(ctx context.Context, u *unit, action func(context.Context) error) {
	done := make(chan error, 1)
	u.action = done
	h.actions.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, actionTimeout)
		defer cancel()
		done <- action(ctx)
	})
}

// collect records the result of an action that has ended.
func (u *unit) collect() {
	select {
	case err := <-u.action:
		switch {
		case err != nil:
			u.problem = printable.Error(err)
		case u.checking:
			u.responded = time.Now()
		case u.restarts == 0:
			u.problem = ""
		}
		u.action, u.checking = nil, false
	default:
	}
}

// check probes a running service that cannot check itself, and kills it if it has not responded
// for watchdogTimeout.
func (h *host) check(ctx context.Context, svc topology.Service, u *unit, now time.Time) {
	last := slices.MaxFunc([]time.Time{u.responded, u.startedAt}, time.Time.Compare)
	switch {
	case !needsCheck(svc):
	case u.checked.Sub(last) > watchdogTimeout:
		h.kill(ctx, svc, u)
	case u.responded.IsZero() || now.Sub(u.checked) >= checkInterval:
		u.checked, u.checking = now, true
		h.background(ctx, u, h.pingSamba)
	}
}

func (h *host) kill(ctx context.Context, svc topology.Service, u *unit) {
	h.w.ServiceLog.Warn("killing a hung service", "node", h.node.Name, "service", svc.Name, "cause", u.problem)
	h.background(ctx, u, func(ctx context.Context) error { return h.Signal(ctx, svc.Name, syscall.SIGKILL) })
}

// needsCheck reports whether a service lacks readiness and liveness notifications.
func needsCheck(svc topology.Service) bool { return svc.Name == topology.SMBService }

// obsolete reports whether a service uses a site that no longer exists. The orchestrator's
// management server does after Down.
func (h *host) obsolete(svc topology.Service) bool {
	return svc.Name == topology.MgmtService && h.tags[foundedTag(svc.Site)] == ""
}

// blocked returns what a service must wait for before it is started, or "".
func (h *host) blocked(svc topology.Service, statuses map[string]provider.ServiceStatus) string {
	switch {
	case State(h.tags[stateTag]) != StateUp:
		return "the cluster is down"
	case svc.Name == topology.ConduitService:
		return ""
	case svc.Name == topology.ServerService:
		return h.serverBlocked()
	case h.tags[foundedTag(svc.Site)] == "":
		return svc.Site + " is not founded yet"
	case svc.Site == topology.SiteB && h.tags[pairedTag] == "":
		return "the sites are not paired yet"
	case h.node == h.w.Topology.Gateway() && svc.Name != topology.MountService && statuses[topology.MountService].State != provider.Running:
		return "the gateway host's mount is not running"
	}
	return ""
}

func (h *host) serverBlocked() string {
	site := h.node.Site
	if h.tags[foundedTag(site)] != "" {
		if h.tags[memberTag(h.node.Name)] != h.inst.ID && h.tags[replacingTag(site)] != h.node.Name {
			return "its replacement has not begun"
		}
		return ""
	}
	if h.tags[founderTag(h.node.Name)] != h.inst.ID {
		return "not all hosts of " + site + " are reachable"
	}
	return ""
}

// start sets up a service and starts it.
func (h *host) start(ctx context.Context, svc topology.Service) error {
	if err := h.setUp(ctx, svc); err != nil {
		return err
	}
	def := provider.Service{Name: svc.Name, Args: svc.Args, Env: svc.Env}
	if !needsCheck(svc) {
		def.Notify, def.Watchdog = true, watchdogTimeout
	}
	if err := h.Install(ctx, def); err != nil {
		return err
	}
	return h.Start(ctx, svc.Name)
}
