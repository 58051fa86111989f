package sshhost

import (
	"strconv"
	"strings"

	"github.com/claudefs/claudefs/deploy/internal/provider"
	"github.com/claudefs/claudefs/internal/printable"
)

// parseStatus reads the output of statusScript: a paragraph of NAME=VALUE lines for each unit, and
// a last one for the files.
func parseStatus(text string) map[string]provider.ServiceStatus {
	paragraphs := strings.Split(text, "\n\n")
	files := properties(paragraphs[len(paragraphs)-1])
	services := map[string]provider.ServiceStatus{}
	for _, paragraph := range paragraphs[:len(paragraphs)-1] {
		unit := properties(paragraph)
		name := serviceOf(unit["Id"])
		if checkName(name) != nil {
			continue
		}
		pid, _ := strconv.ParseUint(unit["MainPID"], 10, 31)
		status := provider.ServiceStatus{PID: int(pid)}
		_, stopped := files[name+".stopped"]
		switch state := unit["ActiveState"]; {
		case state == "active" || state == "reloading" || state == "deactivating":
			status.State = provider.Running
		case state == "activating" && unit["SubState"] != "auto-restart":
			status.State = provider.Starting
		case stopped:
			status.State = provider.Stopped
		case unit["Job"] != "":
			status.State = provider.Starting
		default:
			status.State, status.Exit = provider.Dead, describeExit(files[name+".exit"])
		}
		services[name] = status
	}
	return services
}

func properties(paragraph string) map[string]string {
	values := map[string]string{}
	for line := range strings.SplitSeq(paragraph, "\n") {
		if name, value, ok := strings.Cut(line, "="); ok {
			values[name] = value
		}
	}
	return values
}

// describeExit translates SERVICE_RESULT, EXIT_CODE and EXIT_STATUS of systemd.exec(5).
func describeExit(text string) string {
	words := strings.Fields(printable.Escape(text))
	switch {
	case len(words) > 0 && words[0] == "watchdog":
		return "watchdog timeout"
	case len(words) > 0 && words[0] == "oom-kill":
		return "out of memory"
	case len(words) != 3:
		return strings.Join(words, " ")
	case words[1] == "exited":
		return "exit status " + words[2]
	default:
		return "killed by SIG" + words[2]
	}
}
