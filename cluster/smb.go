package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/smbconf"
)

// SMBUser is the account that every SMBServer accepts.
const SMBUser = "root"

// SMBSpec configures an SMBServer.
type SMBSpec struct {
	// Addr is the IP:PORT to listen on. If it is empty, smbd listens on a free loopback port.
	Addr   string
	Shares []SMBShare
	// Options are further lines of the [global] section, such as "log level = 3".
	Options []string
	// Users are existing accounts of this machine that may log in besides SMBUser.
	Users []string
	// Module is the path of claudefs.so. If it is empty, smbd loads the installed module.
	Module string
}

// SMBShare is a share with the settings that "cfs smb config" prints.
type SMBShare struct {
	Name     string
	Path     string
	ReadOnly bool
	// WithoutModule omits vfs_claudefs, so Path may be any directory.
	WithoutModule bool
	// Options are further lines of the share's section. They override the printed settings.
	Options []string
}

// SMBServer is an smbd that keeps all its state in the cluster's directory.
type SMBServer struct {
	Name     string   `json:"name"`
	Addr     string   `json:"addr"`     // HOST:PORT
	Password string   `json:"password"` // of all users
	Process  *process `json:"process,omitempty"`

	c *Cluster
}

// StartSMB starts Samba's smbd and returns when it accepts connections.
func (c *Cluster) StartSMB(ctx context.Context, name string, spec SMBSpec) (*SMBServer, error) {
	op := "start SMB server " + name
	switch {
	case !validGatewayName(name):
		return nil, cfs.Errorf(op, cfs.Invalid, "invalid name: must be a single path element")
	case c.SMBServer(name) != nil:
		return nil, cfs.Errorf(op, cfs.Exists, "the name is in use")
	}
	s := &SMBServer{Name: name, Addr: spec.Addr, Password: rand.Text(), c: c}
	if err := checkUnused(op, s.dir(), s.LogPath()); err != nil {
		return nil, err
	}
	if s.Addr == "" {
		if err := c.reserve(&s.Addr); err != nil {
			return nil, err
		}
	}
	config, err := s.config(spec)
	if err != nil {
		return nil, cfs.E(op, cfs.Invalid, err)
	}
	if err := os.Mkdir(s.dir(), 0o755); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	c.st.SMBServers = append(c.st.SMBServers, s)
	if err := errors.Join(c.save(), os.WriteFile(s.ConfigPath(), []byte(config), 0o644)); err != nil {
		return nil, cfs.E(op, cfs.KindOf(err), err)
	}
	for _, user := range slices.Concat([]string{SMBUser}, spec.Users) {
		if err := s.addUser(ctx, user); err != nil {
			return nil, err
		}
	}
	return s, s.Start(ctx)
}

// SMBServer returns the SMB server with the given name, or nil.
func (c *Cluster) SMBServer(name string) *SMBServer {
	for _, s := range c.st.SMBServers {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// addUser adds an account of this machine to the server's own password database.
func (s *SMBServer) addUser(ctx context.Context, user string) error {
	pdbedit, err := sambaProgram("pdbedit")
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, pdbedit, "--configfile", s.ConfigPath(), "--create", "--password-from-stdin", "--user", user)
	cmd.Stdin = strings.NewReader(strings.Repeat(s.Password+"\n", 2))
	if out, err := cmd.CombinedOutput(); err != nil {
		return cfs.Errorf("add SMB user "+user, cfs.Unavailable, "pdbedit: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Start starts a server that has been stopped or killed, with its old address and state.
func (s *SMBServer) Start(ctx context.Context) error {
	op := "start SMB server " + s.Name
	if s.Alive() {
		return cfs.Errorf(op, cfs.Invalid, "already running")
	}
	smbd, err := sambaProgram("smbd")
	if err != nil {
		return err
	}
	argv := []string{
		smbd, "--foreground", "--no-process-group", "--debug-stdout",
		"--configfile", s.ConfigPath(), "--log-basename", s.dir(),
	}
	// smbd is the first process of a PID namespace, so its children end with it. A signal to its
	// process group would miss the RPC helpers, which start sessions of their own.
	attr := &syscall.SysProcAttr{Setsid: true, Cloneflags: syscall.CLONE_NEWPID}
	if !s.c.spec.Detach {
		attr.Pdeathsig = syscall.SIGKILL
	}
	if s.Process, err = s.c.spawn.startWith(argv, nil, s.LogPath(), attr); err != nil {
		return err
	}
	if err := s.c.save(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.c.spec.StartTimeout)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		if conn, err := new(net.Dialer).DialContext(ctx, "tcp", s.Addr); err == nil {
			s.c.log.Info("started an SMB server", "name", s.Name, "addr", s.Addr, "pid", s.Process.PID)
			return conn.Close()
		}
		if !s.Alive() {
			return s.Process.died(op)
		}
	}
	s.Kill()
	return cfs.Errorf(op, cfs.Timeout, "%w; last lines of its log:\n%s", ctx.Err(), Tail(s.LogPath(), 8))
}

// Port returns the port of Addr.
func (s *SMBServer) Port() string { return s.Addr[strings.LastIndexByte(s.Addr, ':')+1:] }

// Alive reports whether smbd is running.
func (s *SMBServer) Alive() bool { return s.Process.alive() }

// Kill ends smbd and its children with SIGKILL and returns when they have exited.
func (s *SMBServer) Kill() { s.Process.kill() }

// Stop is like Kill, but tries SIGTERM first.
func (s *SMBServer) Stop() { s.Process.terminate(stopGrace) }

// ConfigPath returns the server's smb.conf. Samba's clients can use it too, so that they read and
// write none of the machine's Samba files.
func (s *SMBServer) ConfigPath() string { return filepath.Join(s.dir(), "smb.conf") }

// LogPath returns the file with the output of smbd and its children.
func (s *SMBServer) LogPath() string { return s.dir() + ".log" }

func (s *SMBServer) dir() string { return filepath.Join(s.c.spec.Dir, "smbd-"+s.Name) }

func (s *SMBServer) removeFiles() error {
	return errors.Join(gone(os.RemoveAll(s.dir())), gone(os.Remove(s.LogPath())))
}

// config returns the text of the server's smb.conf.
func (s *SMBServer) config(spec SMBSpec) (string, error) {
	addr, err := netip.ParseAddrPort(s.Addr)
	if err != nil {
		return "", err
	}
	text, err := smbconf.Standalone{Dir: s.dir(), Module: spec.Module}.Render()
	if err != nil {
		return "", err
	}
	text += indented([]string{"interfaces = " + addr.Addr().String(), "bind interfaces only = yes", "smb ports = " + s.Port()})
	text += indented(spec.Options)
	for _, share := range spec.Shares {
		section, err := smbconf.Share{Name: share.Name, Path: share.Path, ReadOnly: share.ReadOnly, WithoutModule: share.WithoutModule}.Render()
		if err != nil {
			return "", err
		}
		text += "\n" + section + indented(share.Options)
	}
	return text, nil
}

func indented(lines []string) (text string) {
	for _, line := range lines {
		text += "\t" + line + "\n"
	}
	return text
}
