package nfscmd

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clientcmd"
	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// nfsPort is the well-known port of NFS.
	nfsPort = 2049
	// minLeaseTime and maxLeaseTime bound --lease-time. The protocol counts it in seconds.
	minLeaseTime, maxLeaseTime = time.Second, time.Hour
)

// Flags are a gateway's settings.
type Flags struct {
	prefix    string
	exports   exportList
	listen    address
	advertise address
	health    address
	service   string
	portmap   portmapMode
	pnfs      cli.OnOff
	memory    units.Bytes
	leaseTime time.Duration
	reloader  cli.Reloader
}

// Add declares the flags. All names but "export" begin with prefix.
func (f *Flags) Add(fl *pflag.FlagSet, prefix string) {
	*f = Flags{prefix: prefix, listen: address{port: nfsPort}, portmap: portmapAuto, pnfs: true, memory: nfs.DefaultMemoryBytes}
	fl.Var(&f.exports, "export", "directory to serve over NFS, as \"PATH [CLIENT[(OPTION,..)]..]\"; repeatable; without clients, only to loopback")
	fl.Var(&f.listen, prefix+"listen", "HOST[:PORT] for NFS, MOUNT and NLM; no host means all addresses")
	fl.Var(&f.advertise, prefix+"advertise", "HOST[:PORT] at which pNFS clients reach this gateway (default: the listen address, or the one that reaches the cluster)")
	fl.Var(&f.health, prefix+"health", "[HOST]:PORT for health probes of the NFS gateway, which get /_health over plain HTTP (default: none)")
	fl.StringVar(&f.service, prefix+"service", "", "name of the highly available service whose floating address is --"+prefix+"listen; the gateway is a standby while this machine lacks that address")
	fl.Var(&f.portmap, prefix+"portmap", "register with rpcbind, or serve port 111 if it is not running; auto does so if the NFS port is 2049")
	fl.Var(&f.pnfs, prefix+"pnfs", "give NFSv4.1 clients layouts that spread I/O over the gateways")
	fl.Var(&f.memory, prefix+"memory", "memory for NFS requests and replies in flight")
	fl.DurationVar(&f.leaseTime, prefix+"lease-time", 0, "how long a silent NFSv4.1 client keeps its locks (default 1m)")
}

// Enabled reports whether there is an export.
func (f *Flags) Enabled() bool { return len(f.exports.rules) > 0 }

// Listen returns the HOST:PORT to listen on.
func (f *Flags) Listen() string { return f.listen.String() }

// MemoryBytes returns the limit of the buffers for requests and replies.
func (f *Flags) MemoryBytes() int64 { return int64(f.memory) }

// Check returns a usage error if a flag is out of range.
func (f *Flags) Check() error {
	if f.leaseTime != 0 && (f.leaseTime < minLeaseTime || f.leaseTime > maxLeaseTime) {
		return cli.Usage("--"+f.prefix+"lease-time", "want a duration from 1s to 1h")
	}
	if f.health.host != "" && f.health.port == 0 {
		return cli.Usage("--"+f.prefix+"health", "invalid address %q: want a port too, such as :2050", f.health.host)
	}
	if clientcmd.IsWildcard(f.advertise.host) && f.advertise.host != "" {
		return cli.Usage("--"+f.prefix+"advertise", "clients cannot connect to %s: want an address of this machine", f.advertise.host)
	}
	return f.checkService()
}

func (f *Flags) checkService() error {
	if f.service == "" {
		return nil
	}
	if err := cfs.CheckServiceName(f.service); err != nil {
		return cli.Usage("--"+f.prefix+"service", "%v", err)
	}
	addr, err := netip.ParseAddr(f.listen.host)
	if err != nil || addr.IsUnspecified() {
		return cli.Usage("--"+f.prefix+"service", "needs the floating IP address in --%slisten", f.prefix)
	}
	if health, err := netip.ParseAddr(f.health.host); err == nil && health == addr {
		return cli.Usage("--"+f.prefix+"health", "a standby does not have the floating address: want a port alone, or an address of this machine")
	}
	return nil
}

// HasService reports whether the gateway keeps its records in the cluster.
func (f *Flags) HasService() bool { return f.service != "" }

// address is a TCP address whose port is optional. The port keeps its value if the text has none.
type address struct {
	host string
	port int
}

// String returns HOST:PORT, or "" for the zero value.
func (a *address) String() string {
	if *a == (address{}) {
		return ""
	}
	return net.JoinHostPort(a.host, strconv.Itoa(a.port))
}

// Set parses HOST, HOST:PORT or :PORT.
func (a *address) Set(text string) error {
	if strings.HasPrefix(text, "unix:") {
		return fmt.Errorf("invalid address %q: NFS needs a TCP address", text)
	}
	text, err := hostport.Parse(text, a.port)
	if err != nil {
		return err
	}
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		return err
	}
	a.host = host
	a.port, err = strconv.Atoi(port)
	return err
}

// Type returns the name of the value in the help text.
func (a *address) Type() string { return "address" }

// portmapMode is "on", "off" or portmapAuto.
type portmapMode string

const portmapAuto portmapMode = "auto"

// String returns the mode.
func (m *portmapMode) String() string { return string(*m) }

// Set accepts "auto" and the values of cli.OnOff.
func (m *portmapMode) Set(text string) error {
	var on cli.OnOff
	switch {
	case text == string(portmapAuto):
		*m = portmapAuto
	case on.Set(text) == nil:
		*m = portmapMode(on.String())
	default:
		return fmt.Errorf("invalid value %q: want on, off or auto", text)
	}
	return nil
}

// Type returns the name of the value in the help text.
func (m *portmapMode) Type() string { return "on|off|auto" }

// enabled reports whether a gateway on the given port uses the portmapper.
func (m portmapMode) enabled(port int) bool { return m == "on" || m == portmapAuto && port == nfsPort }
