package sshhost

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/deploy/internal/topology"
)

const (
	unitPrefix = "claudefs-dev-"
	// serviceDir has NAME.env and NAME.unit for each installed service, and NAME.stopped for each
	// stopped one.
	serviceDir = topology.StateDir + "/services"
	// exitDir has NAME.exit for each service that has ended since the boot. systemd itself forgets
	// the result of a unit that has exited with status 0.
	exitDir = "/run/claudefs-dev"
)

var (
	serviceName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,62}$`)
	// programName excludes the prefixes and the characters that systemd interprets in a program.
	programName  = regexp.MustCompile(`^(/[\w.+@,=/ -]+|\w[\w.+-]*)$`)
	variableName = regexp.MustCompile(`^[A-Za-z_]\w*$`)
)

// packagedUnits has the services whose units come with the packages.
var packagedUnits = map[string]string{
	topology.ServerService:  "claudefs-server.service",
	topology.ConduitService: "claudefs-conduit.service",
	topology.NFSService:     "claudefs-nfs.service",
	topology.S3Service:      "claudefs-s3.service",
	topology.MgmtService:    "claudefs-mgmt.service",
	topology.WatchService:   "claudefs-dev-watch.service",
	topology.MountService:   mountUnit(topology.FUSEMount),
	topology.MountBService:  mountUnit(topology.SiteBMount),
}

// mountUnit returns the unit for a mount point of letters, hyphens and slashes.
func mountUnit(point string) string {
	return "claudefs-mount@" + strings.NewReplacer("-", `\x2d`, "/", "-").Replace(point[1:]) + ".service"
}

// unitName returns the name of a service's unit.
func unitName(service string) string {
	return cmp.Or(packagedUnits[service], unitPrefix+service+".service")
}

// serviceOf is the inverse of unitName.
func serviceOf(unit string) string {
	for service, name := range packagedUnits {
		if name == unit {
			return service
		}
	}
	return strings.TrimSuffix(strings.TrimPrefix(unit, unitPrefix), ".service")
}

func checkName(name string) error {
	if !serviceName.MatchString(name) {
		return cfs.Errorf("", cfs.Invalid, "invalid service name %q: want lowercase letters, digits and hyphens", name)
	}
	return nil
}

// unitFile returns the file that defines a service, and its path in /etc/systemd/system. For a
// packaged unit, that is a drop-in which keeps its sandbox, limits, watchdog and restart policy.
func unitFile(svc provider.Service) (path, text string, err error) {
	if err := checkName(svc.Name); err != nil {
		return "", "", err
	}
	if len(svc.Args) == 0 || !programName.MatchString(svc.Args[0]) || strings.Contains(strings.Join(svc.Args, ""), "\x00") {
		return "", "", cfs.Errorf("install "+svc.Name, cfs.Invalid, "invalid command %q", svc.Args)
	}
	text = fmt.Sprintf(`[Unit]
ConditionPathExists=!%[2]s/%[1]s.stopped
StartLimitIntervalSec=0

[Service]
EnvironmentFile=%[2]s/%[1]s.env
ExecStart=
ExecStart=%[4]s
ExecStopPost=+sh -c 'mkdir -p %[3]s && echo $$SERVICE_RESULT $$EXIT_CODE $$EXIT_STATUS >%[3]s/%[1]s.exit'
`, svc.Name, serviceDir, exitDir, execLine(svc.Args))
	if unit, ok := packagedUnits[svc.Name]; ok {
		return unit + ".d/cfs-dev.conf", text, nil
	}
	kind, restart := "exec", "no"
	if svc.Notify {
		kind = "notify"
	}
	if svc.Restart {
		restart = "always"
	}
	return unitName(svc.Name), text + fmt.Sprintf(`Type=%s
TimeoutStartSec=infinity
TimeoutStopSec=%d
TimeoutAbortSec=5
KillMode=mixed
WatchdogSec=%dms
Restart=%s
RestartSec=1
LimitMEMLOCK=infinity
LimitNOFILE=1048576

[Install]
WantedBy=multi-user.target
`, kind, int(provider.StopTimeout.Seconds()), svc.Watchdog.Milliseconds(), restart), nil
}

// execLine quotes a command as systemd.service(5) requires.
func execLine(args []string) string {
	var line strings.Builder
	for _, arg := range args {
		line.WriteString(` "`)
		for _, c := range []byte(arg) {
			switch {
			case c == '%' || c == '$':
				line.Write([]byte{c, c})
			case c < ' ' || c > '~' || c == '"' || c == '\\':
				fmt.Fprintf(&line, `\x%02x`, c)
			default:
				line.WriteByte(c)
			}
		}
		line.WriteByte('"')
	}
	return line.String()[1:]
}

// envFile returns a service's variables in the syntax of EnvironmentFile.
func envFile(svc provider.Service) (string, error) {
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "`", "\\`", `$`, `\$`)
	var file strings.Builder
	for i, pair := range svc.Env {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || !variableName.MatchString(name) || !utf8.ValidString(value) || strings.Contains(value, "\x00") {
			// The error omits the text, which may be a secret.
			return "", cfs.Errorf("install "+svc.Name, cfs.Invalid, "variable %d is not NAME=VALUE in UTF-8", i+1)
		}
		fmt.Fprintf(&file, "%s=\"%s\"\n", name, escape.Replace(value))
	}
	return file.String(), nil
}
