package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/sdk"
	"github.com/claudefs/claudefs/test/internal/harness"
	"github.com/claudefs/claudefs/test/internal/patience"
)

// hungCall ends a call of a client that would wait for ever.
const hungCall = 5 * time.Minute

// errorName replaces an error by the name of its errno, if it has one.
func errorName(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errors.New(unix.ErrnoName(errno))
	}
	return err
}

// wantContent returns the error of a read, which includes wrong data.
func wantContent(data []byte, err error) error {
	if err == nil && string(data) != patience.Content {
		return errors.New("wrong content")
	}
	return err
}

// systemCalls makes one call of a program on a mounted file system.
func systemCalls(kind patience.Kind, path string) error {
	if kind == patience.Read {
		return errorName(wantContent(os.ReadFile(path)))
	}
	f, err := os.Create(path)
	if err != nil {
		return errorName(err)
	}
	_, err = f.WriteString(patience.Content)
	return errorName(errors.Join(err, f.Sync(), f.Close()))
}

// bounded abandons a call that cannot be canceled.
func bounded(call patience.Call) patience.Call {
	return func(kind patience.Kind, path string) error {
		result := make(chan error, 1)
		go func() { result <- call(kind, path) }()
		select {
		case err := <-result:
			return err
		case <-time.After(hungCall):
			return errors.New("no answer")
		}
	}
}

// newMount returns the top directory on a new mount.
func (h host) newMount(name string) string {
	m, err := h.cluster.Mount(h.t.Context(), name)
	must(h.t, err)
	return filepath.Join(m.Point, top)
}

func (h host) mount() *patience.Program {
	dir := h.newMount("mount")
	return patience.NewProgram(patience.Mount, bounded(func(kind patience.Kind, path string) error {
		return systemCalls(kind, filepath.Join(dir, path))
	}))
}

func (h host) sdk() *patience.Program {
	ctx, identity := h.t.Context(), filepath.Join(h.t.TempDir(), "identity")
	must(h.t, h.cluster.Enrol(ctx, cfs.RoleClient, identity))
	c, err := sdk.Dial(ctx, sdk.Config{Servers: h.cluster.Addrs(), IdentityDir: identity, Root: "/" + top})
	must(h.t, err)
	h.t.Cleanup(func() { must(h.t, c.Close(context.Background())) })
	return patience.NewProgram(patience.SDK, bounded(func(kind patience.Kind, path string) error {
		if kind == patience.Read {
			return errorName(wantContent(c.ReadFile(ctx, path)))
		}
		return errorName(c.WriteFile(ctx, path, []byte(patience.Content), 0o644))
	}))
}

func (h host) boto3() *patience.Program {
	ctx := h.t.Context()
	gateway, err := h.cluster.StartS3(ctx, "s3", "", "--export", "/")
	must(h.t, err)
	id, secret, err := h.cluster.CreateAccessKey(ctx, 0, 0)
	must(h.t, err)
	cmd := exec.CommandContext(ctx, *python, "testdata/boto.py", top, patience.Content)
	// The user's variables and files could change the retries.
	cmd.Env = []string{
		"AWS_ENDPOINT_URL=http://" + gateway.Addr, "AWS_ACCESS_KEY_ID=" + id, "AWS_SECRET_ACCESS_KEY=" + secret, "AWS_DEFAULT_REGION=us-east-1",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull, "AWS_EC2_METADATA_DISABLED=true",
	}
	cmd.Stderr = os.Stderr
	requests, err := cmd.StdinPipe()
	must(h.t, err)
	replies, err := cmd.StdoutPipe()
	must(h.t, err)
	must(h.t, cmd.Start())
	h.t.Cleanup(func() { _ = cmd.Wait() }) // The end of the test kills it.
	server := jsonrpc.NewClient(struct {
		io.Reader
		io.WriteCloser
	}{replies, requests})
	return patience.NewProgram(patience.Boto3, bounded(func(kind patience.Kind, path string) error {
		return remoteError(server.Call(string(kind), path, new(bool)))
	}))
}

// remoteError distinguishes the error of a program from the loss of its process.
func remoteError(err error) error {
	if _, fromProgram := errors.AsType[rpc.ServerError](err); err == nil || fromProgram {
		return err
	}
	return fmt.Errorf("the test has lost the program's process: %w", err)
}

// startSMB shares the top directory of a new mount.
func (h host) startSMB(name, addr string) *cluster.SMBServer {
	s, err := h.cluster.StartSMB(h.t.Context(), "smb-"+name, cluster.SMBSpec{
		Addr: addr, Module: harness.SMBModule(h.t), Shares: []cluster.SMBShare{{Name: top, Path: h.newMount(name)}},
	})
	must(h.t, err)
	h.t.Cleanup(func() { s.Kill() })
	return s
}

var ntStatus = regexp.MustCompile(`NT_STATUS_\w+`)

// smbclient starts one process for each call, as a script does.
func (h host) smbclient() *patience.Program {
	s := h.startSMB("smbclient", "")
	ip, port, err := net.SplitHostPort(s.Addr)
	must(h.t, err)
	return patience.NewProgram(patience.SMBClient, func(kind patience.Kind, path string) error {
		ctx, cancel := context.WithTimeout(h.t.Context(), hungCall)
		defer cancel()
		command := map[patience.Kind]string{patience.Read: "get " + path + " -", patience.Change: "put - " + path}[kind]
		cmd := exec.CommandContext(ctx, "smbclient", "//"+ip+"/"+top, "--port", port, "--configfile", s.ConfigPath(),
			"--use-kerberos=off", "--user", cluster.SMBUser+"%"+s.Password, "--command", command)
		cmd.Stdin = strings.NewReader(patience.Content)
		out, err := cmd.CombinedOutput()
		// The first status is the cause, and later ones follow from it.
		if status := ntStatus.Find(out); status != nil {
			return errors.New(string(status))
		}
		if kind == patience.Read && !strings.Contains(string(out), patience.Content) {
			return cmp.Or(err, errors.New("wrong content"))
		}
		return err
	})
}
