package policy

import (
	"fmt"
	"strings"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/internal/printable"
	"github.com/claudefs/claudefs/internal/repl"
	"github.com/claudefs/claudefs/internal/units"
)

// maxDescription bounds the text of one policy, in bytes.
const maxDescription = 300

// describe returns a printable line with the values that both sites have for a key.
func (p *planner) describe(k repl.PolicyKey, site, peer string) string {
	mine, theirs := p.policies.Get(k), p.peer.get(k)
	own, other := value(&mine), value(&theirs.Policy)
	if own == other && k.Dir != 0 {
		own, other = fmt.Sprint(mine.Quota.Bytes, " bytes"), fmt.Sprint(theirs.Quota.Bytes, " bytes")
	} else if own == other {
		other = "the same paths, but other directories at or above them"
	}
	return printable.Escape(fmt.Sprintf("%s: %s at %s; %s at %s", p.name(k), own, site, other, peer))
}

func (p *planner) name(k repl.PolicyKey) string {
	switch dir := p.local.Path(k.Dir); {
	case k.Dir == 0:
		return "grant " + k.Grant
	case k.IsVolume():
		return "quota of " + dir
	case k.ID == cfs.DefaultOwner:
		return fmt.Sprintf("default %v quota in %s", k.Kind, dir)
	default:
		return fmt.Sprintf("quota of %v %d in %s", k.Kind, k.ID, dir)
	}
}

func value(p *repl.Policy) string {
	var parts []string
	add := func(set bool, format string, args ...any) {
		if set {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	for _, g := range p.Paths {
		add(g.Mode == cfs.GrantReadWrite, "rw %s", g.Path)
		add(g.Mode == cfs.GrantReadOnly, "ro %s", g.Path)
	}
	add(p.Dir == 0 && !p.Removed && len(p.Paths) == 0, "no paths")
	add(p.Unprivileged, "unprivileged")
	add(p.Limit.Ops != 0, "%d ops/s", p.Limit.Ops)
	add(p.Limit.Bytes != 0, "%s/s", units.Format(p.Limit.Bytes))
	add(p.Quota.Bytes == cfs.NoLimit, "unlimited bytes")
	add(p.Quota.Bytes != 0 && p.Quota.Bytes != cfs.NoLimit, "%s", units.Format(p.Quota.Bytes))
	add(p.Quota.Inodes == cfs.NoLimit, "unlimited inodes")
	add(p.Quota.Inodes != 0 && p.Quota.Inodes != cfs.NoLimit, "%s", units.Count(p.Quota.Inodes, "inode"))
	add(len(parts) == 0, "none")
	add(p.Scratch, "scratch")
	add(p.Inherits, "inherits quotas")
	text := strings.Join(parts, ", ")
	if len(text) > maxDescription {
		text = strings.ToValidUTF8(text[:maxDescription], "") + "..."
	}
	return text
}
