package s3

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/internal/verify/nfsclient"
	"github.com/claudefs/claudefs/internal/verify/posixcheck"
	"github.com/claudefs/claudefs/internal/verify/s3client"
	"github.com/claudefs/claudefs/internal/verify/smb2client"
	"github.com/claudefs/claudefs/perf"
	"github.com/claudefs/claudefs/sdk"
	"github.com/claudefs/claudefs/test/internal/harness"
)

var s3Clients = flag.String("s3.clients", "", "directory with aws, rclone and a python that has boto3, pyarrow and s3fs, for TestS3Clients")

// s3Demo runs "cfs demo up" with both gateways, and returns the variables that its env file sets.
func s3Demo(t *testing.T, flags ...string) map[string]string {
	t.Helper()
	testkit.Build(t, "cfs-s3")
	return harness.DemoUp(t, append(flags, "--with", "nfs,s3")...)
}

// wantPrivate checks that no world-readable file of the demo in dir contains one of the secrets. It
// skips the data directories, whose files come and go.
func wantPrivate(t *testing.T, dir string, secrets ...string) {
	t.Helper()
	public := harness.Output(t, "find", dir, "-xdev", "-maxdepth", "2", "-type", "f", "-perm", "-o=r", "-exec", "cat", "{}", "+")
	if !strings.Contains(public, "CFS_MOUNT=") {
		t.Error("other users cannot read env")
	}
	for _, secret := range secrets {
		if strings.Contains(public, secret) {
			t.Errorf("other users can read the secret %q", secret)
		}
	}
}

// frontEnd replaces and reads the files of one directory.
type frontEnd struct {
	name  string
	write func(file string, data []byte) error
	read  func(file string) ([]byte, error)
}

func nfsFrontEnd(u *harness.NFSClient) frontEnd {
	ctx := u.T.Context()
	const blockBytes = 1 << 20
	return frontEnd{"NFS", func(file string, data []byte) error {
		created, err := u.Create(ctx, u.Root, file, nfsclient.Mode(0o644), false)
		for off := 0; off < len(data) && err == nil; off += blockBytes {
			_, err = u.Write(ctx, created.Handle, data[off:min(off+blockBytes, len(data))], uint64(off), nfsclient.Unstable)
		}
		if err == nil {
			u.MustCommit(created.Handle)
		}
		return err
	}, func(file string) (data []byte, _ error) {
		h, _, err := u.Lookup(ctx, u.Root, file)
		for n, eof, buf := 0, false, make([]byte, blockBytes); err == nil && !eof; data = append(data, buf[:n]...) {
			n, eof, err = u.Read(ctx, h, buf, uint64(len(data)))
		}
		return data, err
	}}
}

// Every front end reads what every other has written, also over a file that it has read before.
func TestS3AndOtherFrontEnds(t *testing.T) {
	testkit.Long(t)
	if harness.InChild(t) {
		return
	}
	harness.SMBModule(t)
	env, ctx := s3Demo(t, "--with", "smb", "--master-key-file", harness.NewKeyFile(t, 1)), t.Context()
	wantPrivate(t, filepath.Dir(env["CFS_MOUNT"]), env["AWS_SECRET_ACCESS_KEY"], env["CFS_SMB_PASSWORD"])
	addr := strings.TrimPrefix(env["AWS_ENDPOINT_URL"], "http://")
	s3 := s3client.New(addr, env["AWS_ACCESS_KEY_ID"], env["AWS_SECRET_ACCESS_KEY"])
	defer s3.Close()
	_, err := s3.Do(ctx, s3client.Request{Method: http.MethodPut, Path: "/shared"})
	must(t, err)
	library, err := sdk.Dial(ctx, sdk.Config{Servers: []string{env["CFS_SERVER"]}, IdentityDir: env["CFS_IDENTITY_DIR"], Root: "/s3/shared"})
	must(t, err)
	defer library.Close(ctx)
	smb, err := smb2client.Dial(ctx, "127.0.0.1:"+env["CFS_SMB_PORT"], "cfs", env["CFS_SMB_USER"], env["CFS_SMB_PASSWORD"])
	must(t, err)
	defer smb.Close()
	dir, etags := filepath.Join(env["CFS_MOUNT"], "s3/shared"), map[string]bool{}
	frontEnds := []frontEnd{
		{"FUSE",
			func(file string, data []byte) error { return os.WriteFile(filepath.Join(dir, file), data, 0o644) },
			func(file string) ([]byte, error) { return os.ReadFile(filepath.Join(dir, file)) }},
		nfsFrontEnd(harness.DialNFS(t, "127.0.0.1:"+env["CFS_NFS_PORT"], "/s3/shared")),
		{"SDK",
			func(file string, data []byte) error { return library.WriteFile(ctx, file, data, 0o644) },
			func(file string) ([]byte, error) { return library.ReadFile(ctx, file) }},
		{"S3", func(file string, data []byte) error {
			_, err := s3.Do(ctx, s3client.Request{Method: http.MethodPut, Path: "/shared/" + file, Body: bytes.NewReader(data), Size: int64(len(data))})
			return err
		}, func(file string) ([]byte, error) {
			var body bytes.Buffer
			header, err := s3.Do(ctx, s3client.Request{Method: http.MethodGet, Path: "/shared/" + file, Response: &body})
			etags[header.Get("ETag")] = true
			return body.Bytes(), err
		}},
		{"SMB",
			func(file string, data []byte) error { return smb.WriteFile(ctx, "s3/shared/"+file, data) },
			func(file string) ([]byte, error) { return smb.ReadFile(ctx, "s3/shared/"+file) }},
	}
	random, writes := rand.NewChaCha8([32]byte{}), 0
	for _, size := range []int{100, 70_000, 5<<20 + 1} {
		file, data := fmt.Sprint("file ", size), make([]byte, size)
		// SMB and the second pass change in place what S3 has written.
		for _, writer := range append(frontEnds, frontEnds[3], frontEnds[2], frontEnds[3], frontEnds[1], frontEnds[3], frontEnds[0]) {
			io.ReadFull(random, data)
			must(t, writer.write(file, data))
			writes++
			for _, reader := range frontEnds {
				if got, err := reader.read(file); err != nil || !bytes.Equal(got, data) {
					t.Errorf("%s wrote %d bytes; %s read %d that differ at %d: %v", writer.name, size, reader.name, len(got), posixcheck.FirstDifference(got, data), err)
				}
			}
		}
	}
	if len(etags) != writes {
		t.Errorf("%d ETags for %d versions", len(etags), writes)
	}
	if status := harness.Output(t, harness.Binary(t), "admin", "status", "--server", env["CFS_SERVER"], "--identity-dir", env["CFS_IDENTITY_DIR"]); !strings.Contains(status, addr) {
		t.Errorf("the status does not list the gateway at %s:\n%s", addr, status)
	}
	for deadline := time.Now().Add(testkit.Timeout); ; time.Sleep(100 * time.Millisecond) {
		traces := harness.Output(t, harness.Binary(t), "admin", "trace", "--filter", "s3_put", "--json", "--server", env["CFS_SERVER"], "--identity-dir", env["CFS_IDENTITY_DIR"])
		if strings.Contains(traces, `"s3_put"`) && strings.Contains(traces, `"spans"`) {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("no trace of a PUT:\n%s", traces)
		}
	}
}

func TestS3Bench(t *testing.T) {
	testkit.Long(t)
	testkit.Exhaustive(t)
	if harness.InChild(t) {
		return
	}
	testkit.Build(t, "cfs-s3")
	rep, err := perf.BenchS3(t.Context(), perf.S3Config{
		Cfs: harness.Binary(t), Dir: harness.TempDir(t), ObjectBytes: 4 << 20, Depth: 2, Keys: 1000, Parts: 3, Runtime: perf.Duration(20 * time.Millisecond), Rounds: 1,
	})
	must(t, err)
	if len(rep.Rows) != 7 {
		t.Errorf("%d rows, want 7", len(rep.Rows))
	}
	for _, row := range rep.Rows {
		if m := row.Median; m[perf.IOPS]+m[perf.BytesPerSecond]+m[perf.Seconds]+m[perf.P50] <= 0 {
			t.Errorf("%v has no result: %v", row.Labels, m)
		}
	}
}

func TestS3Clients(t *testing.T) {
	if *s3Clients == "" {
		t.Skip(`needs current awscli, boto3, rclone, pyarrow and s3fs: run "make s3-clients"`)
	}
	testkit.NeedFUSE(t)
	home := harness.TempDir(t)
	cmd := exec.CommandContext(t.Context(), "bash", "testdata/s3clients.sh", strings.TrimSpace(harness.Output(t, "go", "env", "GOROOT"))+"/src/")
	cmd.Env = []string{"PATH=" + *s3Clients + ":/usr/bin:/bin", "HOME=" + home, "AWS_EC2_METADATA_DISABLED=true", "LC_ALL=C.UTF-8", "cfs=" + harness.Binary(t)}
	for name, value := range s3Demo(t) {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	must(t, cmd.Run())
}
