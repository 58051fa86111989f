package providertest

import (
	"bufio"
	"context"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/internal/testkit"
)

// Services tests the methods of Host that manage services.
func Services(t *testing.T, h provider.Host) {
	for name, test := range map[string]func(*testing.T, service){
		"Lifecycle": testLifecycle, "Exit": testExit, "MissingProgram": testMissingProgram,
		"Signal": testSignal, "StopPaused": testStopPaused, "Children": testChildren,
		"Definition": testDefinition, "Notify": testNotify, "Watchdog": testWatchdog,
		"Restart": testRestart, "Logs": testLogs, "Follow": testFollow, "NotInstalled": testNotInstalled,
	} {
		t.Run(name, func(t *testing.T) {
			s := service{t, h, "test-" + strings.ToLower(name)}
			t.Cleanup(func() { must(t, h.Stop(context.Background(), s.name)) })
			test(t, s)
		})
	}
}

// service is the service of one test.
type service struct {
	t    *testing.T
	host provider.Host
	name string
}

func script(text string, args ...string) provider.Service {
	return provider.Service{Args: append([]string{"sh", "-c", text, "sh"}, args...)}
}

func (s service) install(def provider.Service) {
	s.t.Helper()
	def.Name = s.name
	must(s.t, s.host.Install(s.t.Context(), def))
}

func (s service) start(def provider.Service) {
	s.t.Helper()
	s.install(def)
	must(s.t, s.host.Start(s.t.Context(), s.name))
}

func (s service) signal(sig syscall.Signal) {
	s.t.Helper()
	must(s.t, s.host.Signal(s.t.Context(), s.name, sig))
}

func (s service) status() provider.ServiceStatus {
	s.t.Helper()
	all, err := s.host.Services(s.t.Context())
	must(s.t, err)
	return all[s.name]
}

func (s service) want(want provider.ServiceStatus) {
	s.t.Helper()
	if got := s.status(); got != want {
		s.t.Fatalf("status is %+v, want %+v", got, want)
	}
}

func (s service) await(state provider.State) (status provider.ServiceStatus) {
	s.t.Helper()
	testkit.Eventually(s.t, "the state "+string(state), func() bool {
		status = s.status()
		return status.State == state
	})
	return status
}

func (s service) logs(name string, lines int) string {
	s.t.Helper()
	var out strings.Builder
	must(s.t, s.host.Logs(s.t.Context(), name, lines, false, &out))
	return out.String()
}

// awaitLine waits for a line of the log that contains marker, and returns the text after it.
func (s service) awaitLine(marker string) (rest string) {
	s.t.Helper()
	testkit.Eventually(s.t, marker+" in the log", func() (found bool) {
		_, rest, found = strings.Cut(s.logs(s.name, 100), marker)
		return found
	})
	rest, _, _ = strings.Cut(rest, "\n")
	return rest
}

func testLifecycle(t *testing.T, s service) {
	def := script("exec sleep 600")
	s.install(def)
	s.want(provider.ServiceStatus{State: provider.Dead})
	s.start(def)
	first := s.await(provider.Running)
	if first.PID == 0 {
		t.Error("a running service has no PID")
	}
	s.start(def)
	s.want(first)
	must(t, s.host.Stop(t.Context(), s.name))
	s.want(provider.ServiceStatus{State: provider.Stopped})
	s.install(def)
	s.want(provider.ServiceStatus{State: provider.Stopped})
	s.start(def)
	s.await(provider.Running)
	s.signal(syscall.SIGKILL)
	s.await(provider.Dead)
}

func testExit(t *testing.T, s service) {
	for _, exit := range []string{"0", "2"} {
		s.start(script("exit " + exit))
		testkit.Eventually(t, "exit status "+exit, func() bool {
			return s.status() == provider.ServiceStatus{State: provider.Dead, Exit: "exit status " + exit}
		})
	}
	must(t, s.host.Stop(t.Context(), s.name))
	if got := s.status(); got.State != provider.Stopped {
		t.Errorf("status after Stop is %+v", got)
	}
}

func testMissingProgram(t *testing.T, s service) {
	s.start(provider.Service{Args: []string{"no-such-program"}})
	testkit.Eventually(t, "the failure", func() bool {
		status := s.status()
		return status.State == provider.Dead && status.Exit != ""
	})
}

func testSignal(t *testing.T, s service) {
	s.start(script(`trap 'echo got-usr1' USR1; trap 'echo got-term; exit' TERM; sleep 600 & echo armed; wait; sleep 600 & wait`))
	s.awaitLine("armed")
	s.signal(syscall.SIGUSR1)
	s.awaitLine("got-usr1")
	must(t, s.host.Stop(t.Context(), s.name))
	s.awaitLine("got-term")
	if err := s.host.Signal(t.Context(), s.name, syscall.SIGUSR1); err == nil {
		t.Error("Signal succeeded for a stopped service")
	}
}

func testStopPaused(t *testing.T, s service) {
	s.start(script(`trap 'echo got-term; exit' TERM; sleep 600 & echo armed; wait`))
	s.awaitLine("armed")
	s.signal(syscall.SIGSTOP)
	must(t, s.host.Stop(t.Context(), s.name))
	s.awaitLine("got-term")
}

func testChildren(t *testing.T, s service) {
	s.start(script(`setsid env -i sh -c 'echo child=$$; exec sleep 600' & wait`))
	child := s.awaitLine("child=")
	s.signal(syscall.SIGKILL)
	if status := s.await(provider.Dead); status.Exit == "" {
		t.Error("a killed service has no Exit")
	}
	awaitExit(t, s.host, child)
}

func testDefinition(t *testing.T, s service) {
	const text = `a b $HOME %n "q" 'q' \ ; é`
	def := script(`printf 'first=%s|%s\n' "$1" "$VALUE"; exec sleep 600`, text)
	def.Env = []string{"VALUE=" + text}
	s.start(def)
	if got := s.awaitLine("first="); got != text+"|"+text {
		t.Errorf("the service got %q, want %q twice", got, text)
	}
	running := s.await(provider.Running)
	second := script(`echo "second=$VALUE"; exec sleep 600`)
	s.install(second)
	s.want(running)
	must(t, s.host.Stop(t.Context(), s.name))
	s.start(second)
	if got := s.awaitLine("second="); got != "" {
		t.Errorf("the new definition has the old variable %q", got)
	}
}

// notifier reports readiness after SIGUSR1. It then feeds the watchdog, if there is one.
const notifier = `
use Socket;
socket(my $s, AF_UNIX, SOCK_DGRAM, 0) or die $!;
connect($s, pack_sockaddr_un($ENV{NOTIFY_SOCKET} =~ s/^@/\0/r)) or die $!;
my $go;
$SIG{USR1} = sub { $go = 1 };
print STDERR "watchdog=$ENV{WATCHDOG_USEC}\n";
select(undef, undef, undef, 0.01) until $go;
send($s, "STATUS=up\nREADY=1", 0);
for (my $n = 0; ; $n++) {
	send($s, "WATCHDOG=1", 0);
	print STDERR "fed=$n\n";
	select(undef, undef, undef, 0.1);
}`

func testNotify(_ *testing.T, s service) {
	s.start(provider.Service{Args: []string{"perl", "-e", notifier}, Notify: true})
	s.awaitLine("watchdog=")
	starting := s.await(provider.Starting)
	s.signal(syscall.SIGUSR1)
	s.await(provider.Running)
	s.want(provider.ServiceStatus{State: provider.Running, PID: starting.PID})
}

func testWatchdog(t *testing.T, s service) {
	t.Parallel()
	s.start(provider.Service{Args: []string{"perl", "-e", notifier}, Notify: true, Watchdog: 4 * time.Second})
	if got := s.awaitLine("watchdog="); got != "4000000" {
		t.Errorf("WATCHDOG_USEC is %q", got)
	}
	s.signal(syscall.SIGUSR1)
	s.awaitLine("fed=42") // later than the timeout
	s.signal(syscall.SIGSTOP)
	if status := s.await(provider.Dead); status.Exit != "watchdog timeout" {
		t.Errorf("status is %+v, want a watchdog timeout", status)
	}
}

func testRestart(t *testing.T, s service) {
	t.Parallel()
	def := script("exec sleep 600")
	def.Restart = true
	s.start(def)
	first := s.await(provider.Running)
	s.signal(syscall.SIGKILL)
	testkit.Eventually(t, "the restart", func() bool {
		status := s.status()
		return status.State == provider.Running && status.PID != first.PID
	})
	must(t, s.host.Stop(t.Context(), s.name))
	s.want(provider.ServiceStatus{State: provider.Stopped})
}

func testLogs(t *testing.T, s service) {
	s.start(script("echo line-1; echo line-2 >&2; echo line-3; exec sleep 600"))
	s.awaitLine("line-3")
	lines := strings.Split(strings.TrimSpace(s.logs(s.name, 2)), "\n")
	if !slices.EqualFunc(lines, []string{"line-2", "line-3"}, strings.HasSuffix) {
		t.Errorf("the last two lines are %q", lines)
	}
	other := service{t, s.host, s.name + "-other"}
	other.start(script("echo other-line"))
	other.awaitLine("other-line")
	if own := s.logs(s.name, 100); strings.Contains(own, "other-line") {
		t.Errorf("the log has another service's line:\n%s", own)
	}
	if _, rest, _ := strings.Cut(s.logs("", 100), "line-3"); !strings.Contains(rest, "other-line") {
		t.Errorf("the log of all services lacks line-3 followed by other-line:\n%s", s.logs("", 100))
	}
}

func testFollow(t *testing.T, s service) {
	s.start(script(`trap 'echo new-line' USR1; sleep 600 & echo old-line; wait; wait`))
	s.awaitLine("old-line")
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- s.host.Logs(ctx, s.name, 10, true, w)
		w.Close()
	}()
	lines := bufio.NewScanner(r)
	followed := false
	for lines.Scan() {
		if strings.HasSuffix(lines.Text(), "old-line") {
			s.signal(syscall.SIGUSR1)
		} else if strings.HasSuffix(lines.Text(), "new-line") {
			followed = true
			cancel()
		}
	}
	if err := <-done; err != nil || !followed {
		t.Errorf("Logs returned %v; it showed the new line: %v", err, followed)
	}
}

func testNotInstalled(t *testing.T, s service) {
	if err := s.host.Start(t.Context(), s.name); err == nil {
		t.Error("Start succeeded")
	}
	must(t, s.host.Stop(t.Context(), s.name))
	s.want(provider.ServiceStatus{})
}
