package admin

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/ports/porttest"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/wire"
	"github.com/claudefs/claudefs/wire/wirepb"
)

// site runs servers from the command lines that an administrator would type. Unlike a
// cluster.Cluster, it lets a test change any flag and expect a server to exit.
type site struct {
	t        *testing.T
	dir      string
	binary   string
	tls      bool
	founders int
	servers  map[int]*siteServer
	admin    int // the node whose socket takes admin commands
	files    map[string][]byte
	flags    []string // for every server
}

type siteServer struct {
	addr, dataDir, log string
	devices            []string
	cmd                *exec.Cmd
	exited             chan struct{}
}

// newSite prepares the founders without starting them.
func newSite(t *testing.T, tls bool, founders, devices int) *site {
	testkit.NeedFUSE(t)
	s := &site{t: t, dir: harness.TempDir(t), binary: harness.Binary(t), tls: tls, founders: founders,
		servers: map[int]*siteServer{}, admin: 1, files: map[string][]byte{}}
	for id := 1; id <= founders; id++ {
		s.addMachine(id, devices)
	}
	t.Cleanup(func() {
		for id, server := range s.servers {
			s.kill(id)
			if t.Failed() {
				t.Logf("node %d:\n%s", id, cluster.Tail(server.log, 20))
			}
		}
	})
	return s
}

// startSite returns a healthy cluster that holds one file.
func startSite(t *testing.T, tls bool, founders, devices int) *site {
	s := newSite(t, tls, founders, devices)
	s.found()
	return s
}

func (s *site) found() {
	for id := 1; id <= s.founders; id++ {
		s.start(id)
	}
	s.awaitHealthy()
	s.write("first")
}

// addMachine gives a node an address, a data directory and blank devices.
func (s *site) addMachine(id, devices int) {
	dir, err := os.MkdirTemp(s.dir, fmt.Sprint("node", id, "-"))
	must(s.t, err)
	server := &siteServer{addr: porttest.Addr(s.t), dataDir: filepath.Join(dir, "data"), log: filepath.Join(dir, "log")}
	for range devices {
		server.devices = append(server.devices, s.newDevice())
	}
	s.servers[id] = server
}

func (s *site) newDevice() string {
	f, err := os.CreateTemp(s.dir, "device")
	must(s.t, err)
	must(s.t, f.Truncate(256<<20))
	must(s.t, f.Close())
	return f.Name()
}

func (s *site) seeds() []string {
	var addrs []string
	for id := 1; id <= s.founders; id++ {
		addrs = append(addrs, s.servers[id].addr)
	}
	return addrs
}

// args returns a node's usual command line: "server" for a founder, and "server join" otherwise.
func (s *site) args(id int) []string {
	seeds := strings.Join(s.seeds(), ",")
	args := []string{"server", "--cluster-id", "lab", "--seed-nodes", seeds}
	if id > s.founders {
		args = []string{"server", "join", "--seed", seeds}
	}
	server := s.servers[id]
	args = append(args, "--node-id", fmt.Sprint(id), "--listen", server.addr, "--data-dir", server.dataDir,
		"--device", strings.Join(server.devices, ","), "--reclaim-interval", "1s")
	switch {
	case !s.tls:
		args = append(args, "--tls", "off")
	case id <= s.founders:
		args = append(args, "--bootstrap-token", "0123456789abcdef")
	}
	return append(args, s.flags...)
}

// start runs a node's usual command line with further flags.
func (s *site) start(id int, flags ...string) {
	server := s.servers[id]
	log, err := os.Create(server.log)
	must(s.t, err)
	defer log.Close()
	cmd, exited := exec.Command(s.binary, append(s.args(id), flags...)...), make(chan struct{})
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(s.t, cmd.Start())
	server.cmd, server.exited = cmd, exited
	go func() {
		_ = cmd.Wait() // awaitExit checks the status.
		close(exited)
	}()
}

// token returns the flags that admit one server.
func (s *site) token() []string {
	if !s.tls {
		return nil
	}
	return []string{"--token", strings.TrimSpace(s.await(`^cfs1\.`, "token", "create", "--role", "storage"))}
}

// join adds a server that is not a founder, and waits until its devices are up.
func (s *site) join(id, devices int) {
	s.addMachine(id, devices)
	s.start(id, s.token()...)
	s.awaitNode(id, "up +storage")
	for slot := range devices {
		s.await(fmt.Sprintf("^%d/%d +up", id, slot), "devices")
	}
}

func (s *site) kill(ids ...int) {
	for _, id := range ids {
		if server := s.servers[id]; server.cmd != nil {
			_ = server.cmd.Process.Kill() // It may have exited already.
			<-server.exited
		}
	}
}

// awaitExit waits for a server to fail, and returns its output.
func (s *site) awaitExit(id int) string {
	s.t.Helper()
	server := s.servers[id]
	select {
	case <-server.exited:
	case <-time.After(testkit.Timeout):
		s.t.Fatalf("node %d is still running", id)
	}
	out, err := os.ReadFile(server.log)
	must(s.t, err)
	if server.cmd.ProcessState.Success() {
		s.t.Fatalf("node %d exited with status 0", id)
	}
	return string(out)
}

// run runs cfs to its end and returns its output and exit status.
func (s *site) run(args ...string) (string, int) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*testkit.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.binary, args...)
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func (s *site) socket(id int) string {
	return "unix:" + filepath.Join(s.servers[id].dataDir, "node.sock")
}

func (s *site) adminArgs(args []string) []string {
	return append([]string{"admin", "--server", s.socket(s.admin)}, args...)
}

// do runs an admin command that must succeed.
func (s *site) do(args ...string) string {
	s.t.Helper()
	out, code := s.run(s.adminArgs(args)...)
	if code != 0 {
		s.t.Fatalf("cfs admin %s: exit status %d\n%s", strings.Join(args, " "), code, out)
	}
	return out
}

// await repeats an admin command until its output matches a pattern, and returns the matching line.
func (s *site) await(pattern string, args ...string) string {
	s.t.Helper()
	re := regexp.MustCompile("(?m)" + pattern + ".*")
	var out string
	testkit.Eventually(s.t, fmt.Sprintf("cfs admin %s prints %q", args[0], pattern), func() bool {
		out, _ = s.run(s.adminArgs(append([]string{"--timeout", "2s"}, args...))...)
		return re.MatchString(out)
	}, func() string { return out })
	return re.FindString(out)
}

// awaitNode waits for a node's row in "cfs admin nodes" to show its address and then a state.
func (s *site) awaitNode(id int, state string) {
	s.t.Helper()
	s.await(fmt.Sprintf("^%d +%s +%s", id, regexp.QuoteMeta(s.servers[id].addr), state), "nodes")
}

// awaitDown waits until the other voters have a leader that considers a node down.
func (s *site) awaitDown(id int) {
	s.t.Helper()
	s.await(fmt.Sprintf(`node %d is down(?s:.*)^leader +node [^%[1]d]`, id), "status")
}

// awaitCaughtUp waits until a voter has applied every commit so far. All founders must be running.
func (s *site) awaitCaughtUp(id int) {
	s.t.Helper()
	status := func(id int) *wirepb.StatusReply {
		conn, err := wire.Dial(s.t.Context(), s.socket(id), wire.DialConfig{})
		must(s.t, err)
		defer conn.Close()
		reply := &wirepb.StatusReply{}
		_, err = conn.Call(s.t.Context(), wire.OpStatus, &wirepb.Empty{}, nil, reply, nil)
		must(s.t, err)
		return reply
	}
	var commit uint64
	for voter := 1; voter <= s.founders; voter++ {
		commit = max(commit, status(voter).CommitIndex)
	}
	testkit.Eventually(s.t, fmt.Sprintf("node %d catches up", id), func() bool { return status(id).AppliedIndex >= commit })
}

// awaitServing waits until a server has completed its start. The map alone may still describe the
// server's last run.
func (s *site) awaitServing(id int) {
	s.t.Helper()
	testkit.Eventually(s.t, fmt.Sprintf("node %d serves", id), func() bool {
		out, err := os.ReadFile(s.servers[id].log)
		return err == nil && bytes.Contains(out, []byte("msg=serving"))
	})
}

// awaitHealthy waits until the cluster has a leader and every server and device is up.
func (s *site) awaitHealthy() {
	s.t.Helper()
	s.await("^leader +node", "status")
	devices := 0
	for id, server := range s.servers {
		s.awaitServing(id)
		s.awaitNode(id, "up")
		devices += len(server.devices)
	}
	s.await(fmt.Sprintf(`^devices +%d of \d+ up(?s:.*)^groups +\d+, [1-9]`, devices), "status")
}

// withClient runs fn in a new session.
func (s *site) withClient(fn func(*client.Client)) {
	s.t.Helper()
	cfg := client.Config{Servers: []string{s.servers[s.admin].addr}, Name: "test"}
	if s.tls {
		store, err := pki.OpenStore(filepath.Join(s.dir, "client"))
		must(s.t, err)
		if store.Identity() == nil {
			token := s.await(`^cfs1\.`, "token", "create", "--role", "client")
			must(s.t, client.Identify(s.t.Context(), client.Enrolment{Store: store, Servers: cfg.Servers, Token: token}))
		}
		cfg.TLS = client.Secured(store, time.Now)
	}
	c, err := client.New(s.t.Context(), cfg)
	must(s.t, err)
	fn(c)
	must(s.t, c.Close(s.t.Context()))
}

// write stores a striped file durably and returns its attributes.
func (s *site) write(name string) (attr cfs.Attr) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), testkit.Timeout)
	defer cancel()
	data := posixcheck.Content(rand.Uint64(), 1<<20)
	s.withClient(func(c *client.Client) {
		var err error
		attr, err = c.Create(ctx, cfs.Cred{}, cfs.RootIno, name, cfs.ModeRegular|0o600, 0, "", true)
		must(s.t, err)
		f, err := c.Open(ctx, attr.Ino, os.O_RDWR)
		must(s.t, err)
		_, err = f.Write(ctx, data, 0)
		must(s.t, err)
		must(s.t, f.Sync(ctx))
		must(s.t, f.Close(ctx))
	})
	s.files[name] = data
	return attr
}

// verify reads every file back in a new session.
func (s *site) verify() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), testkit.Timeout)
	defer cancel()
	s.withClient(func(c *client.Client) {
		for name, want := range s.files {
			attr, err := c.Lookup(ctx, cfs.RootIno, name)
			must(s.t, err)
			f, err := c.Open(ctx, attr.Ino, os.O_RDONLY)
			must(s.t, err)
			got := make([]byte, len(want))
			if n, err := f.Read(ctx, got, 0); err != nil || !bytes.Equal(got[:n], want) {
				s.t.Errorf("file %s differs: read %d bytes, error %v", name, n, err)
			}
			must(s.t, f.Close(ctx))
		}
	})
}
