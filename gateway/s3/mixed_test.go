package s3

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claudefs/claudefs/admin"
	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/client"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/sdk"
)

var (
	mixedSeed  = flag.Uint64("mixed.seed", 1, "first seed of TestProtocolsAgainstModel")
	mixedSeeds = flag.Uint64("mixed.seeds", 1, "number of seeds of TestProtocolsAgainstModel")
)

const (
	mixedSteps      = 600
	mixedQuotaBytes = 20_000
)

// modelUser is a user with a connection for each protocol.
type modelUser struct {
	uid, gid uint32
	s3       s3Protocol
	posix    [2]posixProtocol // the SDK and NFS
}

// modelInode is a file or a directory.
type modelInode struct {
	uid, gid, mode uint32
	data           string
	implicit       bool // S3 has created the directory, with mode 0755
}

// model is a tree of two levels. Its root is ".".
type model map[string]*modelInode

// access returns the outcome of a call that needs the permission bits want on a path.
func (m model) access(u *modelUser, name string, want uint32) string {
	if dir := path.Dir(name); dir != "." && m.access(u, dir, 1) != succeeded {
		return m.access(u, dir, 1)
	}
	n := m[name]
	switch {
	case n == nil:
		return missing
	case n.uid == u.uid:
		want <<= 6
	case n.gid == u.gid:
		want <<= 3
	}
	if n.mode&want != want {
		return forbidden
	}
	return succeeded
}

func (m model) list(dir string) (names []string) {
	for name := range m {
		if name != "." && path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}
	return slices.Sorted(slices.Values(names))
}

// used returns the size of all files but one.
func (m model) used(except string) (bytes int) {
	for name, n := range m {
		if name != except {
			bytes += len(n.data)
		}
	}
	return bytes
}

// put stores an object. Parts need room while the old object still exists.
func (m model) put(u *modelUser, name, data string, inParts bool) string {
	dir := path.Dir(name)
	switch {
	case m.access(u, dir, 3) == forbidden:
		return forbidden
	case m.used(name)+len(data) > mixedQuotaBytes, inParts && m.used("")+len(data) > mixedQuotaBytes:
		return overQuota
	case m[dir] == nil:
		m[dir] = &modelInode{uid: u.uid, gid: u.gid, mode: 0o755, implicit: true}
	}
	if m.access(u, name, 2) == forbidden {
		m[name].uid = u.uid
	}
	return m.write(u, name, data)
}

func (m model) write(u *modelUser, name, data string) string {
	if m[name] == nil {
		if outcome := m.access(u, path.Dir(name), 3); outcome != succeeded {
			return outcome
		}
		m[name] = &modelInode{uid: u.uid, gid: u.gid, mode: 0o644}
	}
	outcome := m.access(u, name, 2)
	if outcome == succeeded {
		m[name].data = data
	}
	return outcome
}

func (m model) remove(u *modelUser, name string, overS3 bool) string {
	dir := path.Dir(name)
	switch {
	case m.access(u, name, 0) == missing && overS3:
		return succeeded
	case m.access(u, name, 0) == missing:
		return missing
	case m.access(u, dir, 3) == forbidden:
		return forbidden
	}
	if delete(m, name); overS3 && m[dir].implicit && m[dir].mode == 0o755 && m.list(dir) == nil {
		delete(m, dir)
	}
	return succeeded
}

func (m model) chmod(u *modelUser, name string, mode uint32) string {
	if outcome := m.access(u, name, 0); outcome != succeeded {
		return outcome
	}
	if m[name].uid != u.uid {
		return forbidden
	}
	m[name].mode = mode
	return succeeded
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// step makes a random call on a file or its directory, and applies it to the model.
func (m model) step(rng *rand.Rand, u *modelUser, name string) (call, want string, err error) {
	dir, data := path.Dir(name), noise(byte(rng.Uint32()), 1+rng.IntN(mixedQuotaBytes/2))
	posix, dirMode := pick(rng, u.posix[:]...), pick[uint32](rng, 0o700, 0o750, 0o755, 0o770, 0o777, 0o777)
	via := pick[protocol](rng, u.s3, posix)
	switch call = pick(rng, "put", "put", "parts", "copy", "private", "write", "remove", "remove", "chmod", "directory", "list", "read", "read"); call {
	case "put":
		return call, m.put(u, name, data, false), u.s3.write(name, data)
	case "parts":
		return call, m.put(u, name, data, true), u.s3.writeInParts(name, data)
	case "copy":
		if want = m.access(u, name, 4); want == succeeded {
			want = m.put(u, name, m[name].data, false)
		}
		return call, want, u.s3.copyOntoItself(u.s3.name, name, "")
	case "private":
		if m.access(u, name, 2) == succeeded && m[name].uid != u.uid { // The model has no ACLs.
			break
		}
		if want = m.put(u, name, data, false); want == succeeded {
			m[name].mode &= 0o700
		}
		return call, want, errOf(u.s3.PutObject(u.s3.t.Context(), &awss3.PutObjectInput{Bucket: &u.s3.name, Key: &name, Body: strings.NewReader(data), ACL: "private"}))
	case "write":
		data = data[:min(len(data), mixedQuotaBytes-m.used(name))]
		return fmt.Sprintf("%T write", posix), m.write(u, name, data), posix.write(name, data)
	case "remove":
		return fmt.Sprintf("%T remove", via), m.remove(u, name, via == u.s3), via.remove(name)
	case "chmod":
		mode := pick[uint32](rng, 0o600, 0o640, 0o660, 0o664, 0o666, 0o604)
		return call, m.chmod(u, name, mode), posix.chmod(name, mode)
	case "directory":
		if m[dir] != nil {
			return call, m.chmod(u, dir, dirMode), posix.chmod(dir, dirMode)
		}
		m[dir] = &modelInode{uid: u.uid, gid: u.gid, mode: dirMode}
		return call, succeeded, posix.mkdir(dir, dirMode)
	case "list":
		if m[dir] == nil || rng.IntN(3) == 0 {
			dir = "."
		}
		names, err := via.list(dir)
		if slices.Sort(names); err == nil && !slices.Equal(names, m.list(dir)) {
			err = fmt.Errorf("%s holds %q, want %q", dir, names, m.list(dir))
		}
		return fmt.Sprintf("%T list", via), m.access(u, dir, 4), err
	}
	if data, err = via.read(name); err == nil && m[name] != nil && data != m[name].data {
		err = errors.New("wrong data")
	}
	return fmt.Sprintf("%T read", via), m.access(u, name, 4), err
}

// TestProtocolsAgainstModel mixes the S3, NFS and SDK calls of three users in a bucket with a
// quota. Two of the users share a group.
func TestProtocolsAgainstModel(t *testing.T) {
	for seed := *mixedSeed; seed < *mixedSeed+*mixedSeeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { testProtocolsAgainstModel(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func testProtocolsAgainstModel(t *testing.T, rng *rand.Rand) {
	g := start(t, Config{})
	ctx, b, quota := t.Context(), g.bucket(), cfs.Quota{Bytes: mixedQuotaBytes}
	root := g.server.cfg.Root + "/" + b
	g.chmod(b, 0, 0, 0o777)
	value(g.admin.CreateVolume(ctx, root, quota, admin.Options{}))
	users := []*modelUser{{uid: 1, gid: 10}, {uid: 2, gid: 10}, {uid: 3, gid: 30}}
	for _, u := range users {
		library := value(sdk.Dial(ctx, sdk.Config{Servers: []string{os.Getenv("CFS_SERVER")}, DisableTLS: true, Root: root, User: &sdk.User{UID: u.uid, GID: u.gid}}))
		t.Cleanup(func() { must(t, library.Close(context.Background())) })
		u.s3 = s3Protocol{g.as(u.uid, u.gid), b}
		u.posix[0] = sdkProtocol{ctx, library}
	}
	nfsClient := connect(t, client.Config{NoExclusiveLeases: true})
	stopNFS := serveNFS(t, nfsClient, root, users)
	defer func() { stopNFS() }()
	m, outcomes := model{".": {mode: 0o777}}, map[string]int{}
	for i := range mixedSteps {
		u, name, before := pick(rng, users...), pick(rng, "a/", "b/", "c/", "d/")+pick(rng, "x", "y"), m.used("")
		call, want, err := m.step(rng, u, name)
		if outcomes[want]++; outcomeOf(err) != want {
			t.Fatalf("step %d, %s of %s by user %d: %s, want %s", i, call, name, u.uid, outcomeOf(err), want)
		}
		for _, name := range []string{path.Dir(name), name} {
			a, err := g.stat(b + "/" + name)
			if n := m[name]; (n == nil) != (err != nil) || n != nil && (n.uid != a.UID || n.gid != a.GID || n.mode != a.Mode&cfs.ModePerm) {
				t.Fatalf("step %d, %s by user %d: %s differs from the model: %d:%d %o, %v", i, call, u.uid, name, a.UID, a.GID, a.Mode, err)
			}
		}
		usageAgrees := func() bool { return value(g.admin.Volume(ctx, root)).UsedBytes == uint64(m.used("")) }
		if !usageAgrees() {
			stopNFS() // It would keep a deleted file open for two more seconds.
			stopNFS = serveNFS(t, nfsClient, root, users)
			testkit.Eventually(t, "the usage is that of the model", usageAgrees)
		}
		if strings.HasSuffix(call, "write") && m.used("") > before {
			// A client notices the usage of others a second late, or when a quota is set.
			value(g.admin.SetQuota(ctx, root, quota))
		}
	}
	if len(outcomes) != 4 {
		t.Errorf("the calls had only the outcomes %v", outcomes)
	}
}
