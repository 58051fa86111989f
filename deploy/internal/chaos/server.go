package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
	"github.com/claudefs/claudefs/internal/ctxtime"
)

const (
	// cutExpiry ends a partition whose driver has died. It is far longer than any fault.
	cutExpiry = 30 * time.Second
	nftTable  = "ip cfs_dev_chaos"
	// deleteTable also works if the table does not exist.
	deleteTable = "add table " + nftTable + "\ndelete table " + nftTable + "\n"

	pollInterval = 100 * time.Millisecond
)

// server is a storage host.
type server struct {
	provider.Host
	name string
	addr netip.Addr
	pid  int // of the server process; it changes only if the nemesis kills that
}

// parseHosts returns the IPv4 addresses of the names in /etc/hosts.
func parseHosts(table []byte) map[string]netip.Addr {
	addrs := map[string]netip.Addr{}
	for line := range strings.Lines(string(table)) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		for i := 1; i < len(fields); i++ {
			if addr, err := netip.ParseAddr(fields[0]); err == nil && addr.Is4() {
				addrs[fields[i]] = addr
			}
		}
	}
	return addrs
}

// admin runs "cfs admin" and decodes its output. It does so even if the command fails, as "status"
// does for an unhealthy site.
func (s *server) admin(ctx context.Context, result any, args ...string) error {
	out, err := provider.Output(ctx, s, append([]string{"cfs", "admin", "--server", topology.AdminSocket, "--json"}, args...)...)
	if jsonErr := json.Unmarshal(out, result); err == nil && jsonErr != nil {
		return fmt.Errorf("invalid output of cfs admin: %w", jsonErr)
	}
	return err
}

func (s *server) status(ctx context.Context) (provider.ServiceStatus, error) {
	all, err := s.Services(ctx)
	return all[topology.ServerService], err
}

// restart starts a killed server, unless the supervisor has done so, and waits until it is ready.
func (s *server) restart(ctx context.Context) error {
	started := false
	for {
		status, err := s.status(ctx)
		switch {
		case err != nil:
			return err
		case status.PID == s.pid: // it has not exited yet
		case status.State == provider.Running:
			s.pid = status.PID
			return nil
		case status.State == provider.Starting:
			started = true
		case started:
			return fmt.Errorf("the server on %s did not start again: %s", s.name, status.Exit)
		default:
			if err := s.Start(ctx, topology.ServerService); err != nil {
				return err
			}
			started = true
		}
		if ctxtime.Sleep(ctx, pollInterval) != nil {
			return fmt.Errorf("the server on %s is %s: %w", s.name, status.State, ctx.Err())
		}
	}
}

// cut drops the packets from some addresses, and to them too unless oneWay is set.
func (s *server) cut(ctx context.Context, addrs []netip.Addr, oneWay bool, expiry time.Duration) error {
	var elements []string
	for _, addr := range addrs {
		elements = append(elements, addr.String())
	}
	script := fmt.Appendf([]byte(deleteTable), "add table %s\n", nftTable)
	script = fmt.Appendf(script, "add set %s peers { type ipv4_addr; timeout %dms; elements = { %s }; }\n",
		nftTable, expiry.Milliseconds(), strings.Join(elements, ", "))
	const chain = "add chain %s %s { type filter hook %[2]s priority 0; }\nadd rule %[1]s %[2]s ip %[3]s @peers counter drop\n"
	script = fmt.Appendf(script, chain, nftTable, "input", "saddr")
	if !oneWay {
		script = fmt.Appendf(script, chain, nftTable, "output", "daddr")
	}
	_, err := provider.Pipe(ctx, s, script, "nft", "-f", "-")
	return err
}

var droppedPackets = regexp.MustCompile(`counter packets [1-9]`)

// heal ends a cut, and reports whether that has dropped a packet.
func (s *server) heal(ctx context.Context) (dropped bool, err error) {
	rules, _ := provider.Output(ctx, s, "nft", "list table "+nftTable) // fails if there is no cut
	_, err = provider.Pipe(ctx, s, []byte(deleteTable), "nft", "-f", "-")
	return droppedPackets.Match(rules), err
}
