package sshhost

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/machinetest"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/providertest"
	"github.com/claudefs/claudefs/internal/testkit"
)

func TestMain(m *testing.M) {
	if len(os.Args) < 2 || os.Args[1] != "exec" {
		os.Exit(m.Run())
	}
	status, err := Exec(context.Background(), os.Args[2:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newKey(t *testing.T) ssh.Signer {
	_, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	key, err := ssh.NewSignerFromKey(private)
	must(t, err)
	return key
}

func boot(t *testing.T, addr string) (*machinetest.Machine, Target) {
	m := machinetest.Start(t, addr)
	key := newKey(t)
	m.Shell(string(ssh.MarshalAuthorizedKey(key.PublicKey())), "mkdir -p /root/.ssh; cat >/root/.ssh/authorized_keys")
	hostKey, _, _, _, err := ssh.ParseAuthorizedKey([]byte(m.Shell("", "cat /etc/ssh/ssh_host_ed25519_key.pub")))
	must(t, err)
	return m, Target{Addr: addr + ":22", HostKey: hostKey, Key: key}
}

func newHost(t *testing.T, target Target, ready ...string) *Host {
	h := New(Config{
		Name: "machine", Ready: ready, Exec: []string{"test-binary", "exec"},
		Resolve: func(context.Context) (Target, error) { return target, nil },
	})
	t.Cleanup(h.Close)
	return h
}

func wantUnavailable(t *testing.T, h *Host, text string) {
	t.Helper()
	if _, err := provider.Output(t.Context(), h, "true"); !errors.Is(err, cfs.Unavailable) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an Unavailable error with %q", err, text)
	}
}

func TestConformance(t *testing.T) {
	m, target := boot(t, "127.0.0.2")
	h := newHost(t, target)
	connection := providertest.Shell(t, h, "echo ${SSH_CONNECTION?}")
	t.Run("Commands", func(t *testing.T) { providertest.Commands(t, h) })
	t.Run("Services", func(t *testing.T) { providertest.Services(t, h) })
	if got := m.Shell("", "stat -c %a "+serviceDir+"/test-definition.env"); got != "600" {
		t.Errorf("the variables' file has mode %s, want 600", got)
	}
	if got := m.Shell("", "ls /etc/systemd/system/multi-user.target.wants"); got != unitName("test-restart") {
		t.Errorf("the units %q start at boot, want only the one with Restart", got)
	}
	if got := providertest.Shell(t, h, "echo $SSH_CONNECTION"); got != connection {
		t.Errorf("the connection has changed from %s to %s", connection, got)
	}
	m.Kill()
	providertest.Gone(t, h)
}

func TestConnections(t *testing.T) {
	m, target := boot(t, "127.0.0.2")
	t.Run("Jump", func(t *testing.T) {
		other, via := boot(t, "127.0.0.3")
		other.Shell("", "hostname other")
		via.Via = newHost(t, target)
		h := newHost(t, via)
		if got := providertest.Shell(t, h, "hostname"); got != "other" {
			t.Errorf("reached %q", got)
		}
		via.Via.Close()
		wantUnavailable(t, h, "")
	})
	t.Run("WrongKeys", func(t *testing.T) {
		wantUnavailable(t, newHost(t, Target{Addr: target.Addr, Key: target.Key, HostKey: newKey(t).PublicKey()}), "host key")
		wantUnavailable(t, newHost(t, Target{Addr: target.Addr, Key: newKey(t), HostKey: target.HostKey}), "unable to authenticate")
	})
	t.Run("Booting", func(t *testing.T) {
		h := newHost(t, target, "sh", "-c", `test -e /run/ready || { printf 'step 1\033\n'; false; }`)
		wantUnavailable(t, h, `still booting: step 1\x1b`)
		m.Shell("", "touch /run/ready")
		providertest.Shell(t, h, "true")
	})
	t.Run("SilentPeer", func(t *testing.T) {
		h := newHost(t, target)
		h.keepAlive = 500 * time.Millisecond
		// The command stops the sshd process of its connection, which is the parent of Exec.
		_, err := provider.Output(t.Context(), h, "sh", "-c", `kill -STOP $(awk '/^PPid/ { print $2 }' /proc/$PPID/status)`)
		if !errors.Is(err, cfs.Unavailable) {
			t.Errorf("got %v, want Unavailable", err)
		}
		providertest.Shell(t, h, "true")
	})
	t.Run("LostClient", func(t *testing.T) {
		h := newHost(t, target)
		r, w := io.Pipe()
		go func() {
			w.CloseWithError(h.Run(t.Context(), provider.Command{Args: []string{"sh", "-c", "setsid sh -c 'echo $$; exec sleep 600' & wait"}, Stdout: w}))
		}()
		pid, err := bufio.NewReader(r).ReadString('\n')
		must(t, err)
		h.Close()
		testkit.Eventually(t, "the end of the command's child", func() bool {
			_, err := m.Try("", "test -e /proc/"+pid)
			return err != nil
		})
	})
	t.Run("Escaping", func(t *testing.T) {
		h := newHost(t, target)
		args := []string{"", ";", "${HOME}", "$$", "%%", "a\nb", "\t\x7f\xff", `\x41`, `\`, "#", "'"}
		value := " a\n#b\\\n`c` $D \"\\"
		must(t, h.Install(t.Context(), provider.Service{
			Name: "escaping", Env: []string{"VALUE=" + value},
			Args: append([]string{"sh", "-c", `printf '%s|' "$@" "$VALUE" >/run/new; mv /run/new /run/args`, "sh"}, args...),
		}))
		must(t, h.Start(t.Context(), "escaping"))
		testkit.Eventually(t, "the service", func() bool { _, err := m.Try("", "test -e /run/args"); return err == nil })
		if got, want := providertest.Shell(t, h, "cat /run/args"), strings.Join(args, "|")+"|"+value+"|"; got != want {
			t.Errorf("the service got %q, want %q", got, want)
		}
	})
}
