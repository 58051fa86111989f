package nfscmd

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/claudefs/claudefs/gateway/nfs"
	"github.com/claudefs/claudefs/vfs"
)

// maxRules bounds the client networks of all exports together. Every request searches them.
const maxRules = 1024

// options are the settings in parentheses after a client.
type options struct {
	readOnly, secure, resolveGroups bool
	keepRoot, squashAll             bool
	anonUID, anonGID                uint32
}

// rule gives one network access to one directory.
type rule struct {
	path    string
	network netip.Prefix
	options
}

// exportList is the value of --export. Its syntax follows exports(5):
//
//	/data 10.0.0.0/24(rw,no_root_squash) 10.0.1.7(ro) /scratch(all_squash)
//
// Commas and white space separate the words, and each path begins a new export. A configuration
// file's array, whose items arrive joined by commas, therefore needs no special handling.
type exportList struct {
	texts []string
	rules []rule
}

// String returns the exports as they were given.
func (l *exportList) String() string { return strings.Join(l.texts, " ") }

// Type returns the name of the value in the help text.
func (l *exportList) Type() string { return "export" }

// Set adds the exports in text. It changes nothing if text is invalid.
func (l *exportList) Set(text string) error {
	p := parser{rules: slices.Clone(l.rules)}
	if err := p.parse(text); err != nil {
		return err
	}
	l.texts, l.rules = append(l.texts, text), p.rules
	return nil
}

// exports returns the gateway's configuration. The gateway uses the first entry that lists a
// client, so narrower networks come first.
func (l *exportList) exports() []nfs.Export {
	rules := slices.Clone(l.rules)
	slices.SortStableFunc(rules, func(a, b rule) int {
		return cmp.Or(cmp.Compare(a.path, b.path), cmp.Compare(b.network.Bits(), a.network.Bits()))
	})
	var list []nfs.Export
	for i, r := range rules {
		if i == 0 || r.path != rules[i-1].path || r.options != rules[i-1].options {
			list = append(list, r.export())
		}
		last := &list[len(list)-1]
		last.Clients = append(last.Clients, r.network)
	}
	return list
}

// export returns the rule's export, without clients.
func (r rule) export() nfs.Export {
	e := nfs.Export{
		Path: r.path, ReadOnly: r.readOnly, Secure: r.secure, ResolveGroups: r.resolveGroups,
		AnonUID: r.anonUID, AnonGID: r.anonGID,
	}
	switch {
	case r.squashAll:
		e.Squash = vfs.SquashAll
	case r.keepRoot:
		e.Squash = vfs.SquashNone
	}
	return e
}

// word is a path or a client, and the text in the parentheses that follow it.
type word struct {
	name, options string
	isPath        bool
}

func isSeparator(r rune) bool { return r == ',' || unicode.IsSpace(r) }

// cutWord splits off the first word of text, which must not begin with a separator.
func cutWord(text string) (w word, rest string, err error) {
	if quoted, ok := strings.CutPrefix(text, `"`); ok {
		if w.name, rest, ok = strings.Cut(quoted, `"`); !ok {
			return w, "", fmt.Errorf("missing closing quote in %q", text)
		}
	} else {
		end := strings.IndexFunc(text+" ", func(r rune) bool { return r == '(' || isSeparator(r) })
		w.name, rest = text[:end], text[end:]
	}
	w.isPath = strings.HasPrefix(w.name, "/")
	if inside, ok := strings.CutPrefix(rest, "("); ok {
		if w.options, rest, ok = strings.Cut(inside, ")"); !ok {
			return w, "", fmt.Errorf("missing closing parenthesis in %q", text)
		}
	}
	switch {
	case text[0] == '(':
		return w, "", fmt.Errorf("options %q have no client: remove the space before the parenthesis, or write * for all clients", w.options)
	case rest != "" && strings.IndexFunc(rest, isSeparator) != 0:
		return w, "", fmt.Errorf("missing space before %q", rest)
	}
	return w, rest, nil
}

// parser collects the rules of an export list.
type parser struct{ rules []rule }

func (p *parser) parse(text string) error {
	var words []word
	for {
		if text = strings.TrimLeftFunc(text, isSeparator); text == "" {
			break
		}
		w, rest, err := cutWord(text)
		if err != nil {
			return err
		}
		words, text = append(words, w), rest
	}
	if len(words) > 0 && !words[0].isPath {
		return fmt.Errorf("invalid path %q: must start with /", words[0].name)
	}
	for len(words) > 0 {
		end := 1
		for end < len(words) && !words[end].isPath {
			end++
		}
		if err := p.addExport(words[0], words[1:end]); err != nil {
			return fmt.Errorf("export %q: %w", words[0].name, err)
		}
		words = words[end:]
	}
	return nil
}

// addExport adds the rules of a directory. The options after its path apply to all of its clients.
func (p *parser) addExport(dir word, clients []word) error {
	if strings.ContainsFunc(dir.name, unicode.IsControl) {
		return errors.New("the path contains a control character")
	}
	if len(clients) == 0 {
		clients = []word{{name: "localhost"}}
	}
	for _, client := range clients {
		networks, err := parseClient(client.name)
		if err != nil {
			return err
		}
		for _, network := range networks {
			// The gateway believes the IDs that a client sends, so as in exports(5) the client must be
			// privileged. That holds on loopback too, where every local user can connect.
			opts := options{secure: true}
			for _, text := range []string{dir.options, client.options} {
				if opts, err = parseOptions(opts, text); err != nil {
					return err
				}
			}
			if err := p.add(rule{path.Clean(dir.name), network, opts}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (p *parser) add(r rule) error {
	i := slices.IndexFunc(p.rules, func(o rule) bool { return o.path == r.path && o.network == r.network })
	switch {
	case i >= 0 && p.rules[i] != r:
		return fmt.Errorf("%s is listed twice with different options", r.network)
	case i >= 0:
	case len(p.rules) == maxRules:
		return fmt.Errorf("the exports have more than %d clients: list networks instead of hosts", maxRules)
	default:
		p.rules = append(p.rules, r)
	}
	return nil
}

// parseClient returns the networks that a client word stands for.
func parseClient(text string) ([]netip.Prefix, error) {
	switch text {
	case "*":
		return []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}, nil
	case "localhost":
		return []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}, nil
	}
	host, mask, hasMask := strings.Cut(text, "/")
	addr, err := netip.ParseAddr(strings.Trim(host, "[]"))
	if err != nil || addr.Zone() != "" || addr.Is4In6() {
		return nil, fmt.Errorf(`invalid client %q: want an IP address, a network such as 10.0.0.0/24, localhost or *; `+
			`host names are not supported, and a path must start with / and needs "quotes" if it has spaces or commas`, text)
	}
	bits := addr.BitLen()
	if hasMask {
		bits = maskBits(mask, addr.Is4())
	}
	network, err := addr.Prefix(bits)
	if err != nil {
		return nil, fmt.Errorf("invalid client %q: want a prefix length from 0 to %d after the slash", text, addr.BitLen())
	}
	return []netip.Prefix{network}, nil
}

// maskBits returns the length of a prefix, given as a number or an IPv4 netmask, or -1.
func maskBits(text string, is4 bool) int {
	if n, err := strconv.ParseUint(text, 10, 8); err == nil {
		return int(n)
	}
	if mask, err := netip.ParseAddr(text); err == nil && is4 && mask.Is4() {
		if ones, bits := net.IPMask(mask.AsSlice()).Size(); bits != 0 {
			return ones
		}
	}
	return -1
}

// parseOptions returns o with the changes that a comma-separated list makes.
func parseOptions(o options, text string) (_ options, err error) {
	switches := []struct {
		on, off string
		value   *bool
	}{
		{"ro", "rw", &o.readOnly},
		{"secure", "insecure", &o.secure},
		{"no_root_squash", "root_squash", &o.keepRoot},
		{"all_squash", "no_all_squash", &o.squashAll},
		{"resolve_groups", "no_resolve_groups", &o.resolveGroups},
	}
	list := strings.FieldsFunc(text, isSeparator)
	for _, s := range switches {
		on, off := slices.Contains(list, s.on), slices.Contains(list, s.off)
		if on && off {
			return o, fmt.Errorf("options %s and %s contradict each other", s.on, s.off)
		}
		*s.value = on || *s.value && !off
		list = slices.DeleteFunc(list, func(name string) bool { return name == s.on || name == s.off })
	}
	for _, option := range list {
		switch name, value, _ := strings.Cut(option, "="); {
		case name == "anonuid":
			o.anonUID, err = parseAnonID(name, value)
		case name == "anongid":
			o.anonGID, err = parseAnonID(name, value)
		case option == "sync", option == "no_subtree_check", option == "sec=sys":
			// These are common in exports(5) files, and describe what the gateway always does.
		default:
			err = fmt.Errorf("unsupported option %q: want ro, rw, root_squash, no_root_squash, all_squash, "+
				"anonuid=N, anongid=N, secure, insecure or resolve_groups", option)
		}
		if err != nil {
			return o, err
		}
	}
	return o, nil
}

func parseAnonID(name, value string) (uint32, error) {
	id, err := strconv.ParseUint(value, 10, 32)
	if err != nil || id == 0 || id == math.MaxUint32 {
		return 0, fmt.Errorf("invalid %s %q: want a number from 1 to %d", name, value, uint32(math.MaxUint32-1))
	}
	return uint32(id), nil
}
