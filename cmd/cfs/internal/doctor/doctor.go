package doctor

import (
	"context"
	"os"
	"strings"
)

// State says whether a host offers a fast path, or a mount uses it.
type State string

const (
	on      State = "on"
	off     State = "off"
	unknown State = "unknown"
)

// Check is the result for one fast path.
type Check struct {
	Name   string `json:"name"`
	State  State  `json:"state"`
	Detail string `json:"detail"`
	Advice string `json:"advice,omitempty"` // how to turn it on, if that is advisable
}

// Report has the checks of the host and, optionally, of one mount.
type Report struct {
	Kernel     string  `json:"kernel"`
	Host       []Check `json:"host"`
	Mountpoint string  `json:"mountpoint,omitempty"`
	Mount      []Check `json:"mount,omitempty"`

	source string // of the mount, as in the mount table
}

// Examine checks this host and, unless path is empty, the mount that contains that directory. It
// stops waiting for the mount when ctx ends.
func Examine(ctx context.Context, path string) (*Report, error) {
	h := probeHost()
	r := &Report{Kernel: h.kernel, Host: h.checks()}
	if path == "" {
		return r, nil
	}
	m, err := awaitMount(ctx, path)
	if err != nil {
		return nil, err
	}
	r.Mountpoint, r.Mount, r.source = m.point, m.checks(h), m.source
	return r, nil
}

// readSetting returns the value in a file of /proc or /sys, or "" if it is unreadable.
func readSetting(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}
