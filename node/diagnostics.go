package node

import (
	"bytes"
	"fmt"
	"io"
	"runtime"
	"runtime/pprof"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"golang.org/x/sys/unix"

	"github.com/claudefs/claudefs/internal/version"
)

// maxDiagnosticBytes bounds each diagnostic file, so that together they fit into a frame.
const maxDiagnosticBytes = 900 << 10

// diagnostics returns a server's files for a support bundle.
func diagnostics(cfg *Config, windows Windows, metrics prometheus.Gatherer, log []byte) map[string][]byte {
	file := func(write func(io.Writer) error) []byte {
		var b bytes.Buffer
		if err := write(&b); err != nil {
			fmt.Fprintf(&b, "\n# incomplete: %v\n", err)
		}
		if b.Len() > maxDiagnosticBytes {
			b.Truncate(maxDiagnosticBytes)
			b.WriteString("\n# truncated\n")
		}
		return b.Bytes()
	}
	return map[string][]byte{
		"log.txt":      log,
		"settings.txt": file(func(w io.Writer) error { return writeSettings(w, cfg, windows) }),
		// Unlike a full dump, this format has no function arguments.
		"goroutines.txt": file(func(w io.Writer) error { return pprof.Lookup("goroutine").WriteTo(w, 1) }),
		"metrics.txt": file(func(w io.Writer) error {
			families, err := metrics.Gather()
			for _, f := range families {
				if _, err := expfmt.MetricFamilyToText(w, f); err != nil {
					return err
				}
			}
			return err
		}),
	}
}

// writeSettings names each setting that it writes, so that a new secret in Config is left out.
func writeSettings(w io.Writer, c *Config, windows Windows) error {
	var host unix.Utsname
	err := unix.Uname(&host)
	for _, s := range [][2]any{
		{"version", version.String()}, {"go", runtime.Version()}, {"arch", runtime.GOARCH}, {"cpus", runtime.GOMAXPROCS(0)},
		{"host", unix.ByteSliceToString(host.Nodename[:])}, {"kernel", unix.ByteSliceToString(host.Release[:])},
		{"cluster", c.ClusterID}, {"node", c.NodeID}, {"site", c.siteID()}, {"failure domain", c.FailureDomain},
		{"listen", c.Listen}, {"advertise", c.Advertise}, {"networks", c.Networks}, {"seeds", c.Seeds}, {"replication target", c.ReplicationTarget},
		{"data directory", c.DataDir}, {"devices", c.Devices}, {"backup directory", c.Backups.Dir}, {"tls", c.TLS},
		{"out after", c.OutAfter}, {"scrub rate", c.ScrubBytesPerSecond}, {"restripe rate", c.RestripeBytesPerSecond},
		{"max connections", c.MaxConnections}, {"max leases", c.MaxLeases}, {"metadata cache", c.MetadataCacheBytes},
		{"timeouts", c.Timeouts}, {"windows", windows},
	} {
		fmt.Fprintf(w, "%s: %+v\n", s[0], s[1])
	}
	return err
}
