package clientcmd

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/identity"
	"github.com/claudefs/claudefs/internal/durable"
	"github.com/claudefs/claudefs/pki"
)

const (
	// serversFile, in an identity directory, holds the --server of the enrolment.
	serversFile = "servers"
	// packagedSocket is the socket of a server with the packaged configuration.
	packagedSocket = "/var/lib/cfs/node.sock"
)

// Discover gives the flag --server a value if it has none from any source. It looks for a server on
// this machine, and for the servers with which the machine has enrolled. An administrator prefers
// the former, and a client the latter. If clusterID is not empty, it selects among the identities.
func (f *Identity) Discover(server *pflag.Flag, clusterID string) error {
	if !cli.IsOpen(server) {
		return nil
	}
	sockets, _ := os.ReadFile("/proc/net/unix") // Without /proc, no local server is found.
	found := f.discover(string(sockets), clusterID)
	if found == "" {
		return nil
	}
	server.Changed = true
	return server.Value.Set(found)
}

func (f *Identity) discover(sockets, clusterID string) string {
	enrolled, usable := f.enrolledServers(clusterID)
	local := localServer(sockets)
	// A directory or a token asks for an identity other than the local server's.
	if local == "" || f.Dir != "" || f.Token != "" || enrolled != "" && usable && (f.Enrolled || !f.Admin) {
		return enrolled
	}
	f.Gateway = true // This selects the server's own certificate.
	return local
}

// listeningSocket matches the line of a server's socket in /proc/net/unix. The flag is
// __SO_ACCEPTCON.
var listeningSocket = regexp.MustCompile(`(?m)^\S+ \S+ \S+ 00010000 \S+ \S+ +\d+ (/.*/node\.sock)$`)

// localServer returns the address of this user's only server in a table of sockets, or of the
// packaged one among several. Otherwise it returns "".
func localServer(sockets string) string {
	var paths []string
	for _, match := range listeningSocket.FindAllStringSubmatch(sockets, -1) {
		path, err := filepath.EvalSymlinks(match[1])
		switch {
		case err != nil || strings.Contains(path, ",") || !isOwn(path):
		case match[1] == packagedSocket:
			return "unix:" + path
		case !slices.Contains(paths, path):
			paths = append(paths, path)
		}
	}
	if len(paths) != 1 {
		return ""
	}
	return "unix:" + paths[0]
}

// isOwn reports whether a socket belongs to this user, and no other user but root can replace it.
// Any user can listen on a socket with a server's name.
func isOwn(socket string) bool {
	user := uint32(os.Geteuid())
	var st syscall.Stat_t
	if syscall.Lstat(socket, &st) != nil || st.Uid != user || st.Mode&syscall.S_IFMT != syscall.S_IFSOCK {
		return false
	}
	for dir := filepath.Dir(socket); dir != "/"; dir = filepath.Dir(dir) {
		if syscall.Lstat(dir, &st) != nil || st.Uid != user && st.Uid != 0 || st.Mode&0o022 != 0 && st.Mode&syscall.S_ISVTX == 0 {
			return false
		}
	}
	return true
}

// enrolledServers returns the recorded servers, or "" unless the identities are of one cluster. It
// reports whether this command would use one of the identities: a mount needs a client's.
func (f *Identity) enrolledServers(clusterID string) (servers string, usable bool) {
	found := ""
	for _, id := range f.identityDirs(clusterID) {
		if found != "" && found != id.cluster {
			return "", false
		}
		name := filepath.Base(id.dir)
		found, servers = id.cluster, cmp.Or(servers, readServers(id.dir))
		usable = usable || id.dir == f.Dir || name == id.cluster || f.Admin && name == id.cluster+"-admin"
	}
	return servers, usable
}

// identityDir is a directory with a certificate. cluster is empty if --identity-dir names it.
type identityDir struct{ dir, cluster string }

// identityDirs returns the identities that the flags allow. clusterID may be empty.
func (f *Identity) identityDirs(clusterID string) (dirs []identityDir) {
	if !f.TLS {
		return nil
	}
	if f.Dir != "" && pki.Exists(f.Dir) {
		return []identityDir{{dir: f.Dir}}
	}
	root := cmp.Or(f.Dir, f.Root, identity.DefaultRoot)
	entries, _ := os.ReadDir(root) // A machine that has not enrolled has no such directory.
	for _, entry := range entries {
		dir := filepath.Join(root, entry.Name())
		cluster := strings.TrimSuffix(strings.TrimSuffix(entry.Name(), "-admin"), "-gateway")
		if pki.Exists(dir) && (clusterID == "" || cluster == clusterID) {
			dirs = append(dirs, identityDir{dir, cluster})
		}
	}
	return dirs
}

// readServers returns the servers of an identity directory's enrolment, or "".
func readServers(dir string) string {
	return strings.Join(readServerList(filepath.Join(dir, serversFile)), ",")
}

// recordServers saves the servers for Discover after an enrolment, or if a default identity
// directory has none.
func (f *Identity) recordServers(dir string, servers []string) error {
	old, list := readServers(dir), strings.Join(servers, ",")
	if list == old || strings.Contains(list, "unix:") || f.Token == "" && (f.Dir != "" || old != "") {
		return nil
	}
	return durable.Replace(filepath.Join(dir, serversFile), []byte(list+"\n"))
}
