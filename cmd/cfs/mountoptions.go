package main

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/mountspec"
	"github.com/claudefs/claudefs/fuse"
	"github.com/claudefs/claudefs/internal/mountinfo"
)

// Options of mount(8), after -o and in the fourth column of fstab, are of four sorts: those of the table here; uid=
// and gid=; every flag of `cfs mount` by its name with _ for - (token=, cache_ttl=), so that a flag is declared once; and
// those that concern others. Anything else is refused by its name.

// plainOptions are those without a value. The last one of a contradiction counts.
var plainOptions = map[string]func(*fuse.Options){
	"ro":          func(o *fuse.Options) { o.ReadOnly = true },
	"rw":          func(o *fuse.Options) { o.ReadOnly = false },
	"noatime":     func(o *fuse.Options) { o.NoAtime = true },
	"atime":       func(o *fuse.Options) { o.NoAtime = false },
	"relatime":    func(o *fuse.Options) { o.NoAtime = false },
	"strictatime": func(o *fuse.Options) { o.NoAtime = false },
	"sync":        func(o *fuse.Options) { o.Sync = true },
	"async":       func(o *fuse.Options) { o.Sync = false },
	"dirsync":     func(o *fuse.Options) { o.DirSync = true },
	"nosymfollow": func(o *fuse.Options) { o.NoSymfollow = true },
	"symfollow":   func(o *fuse.Options) { o.NoSymfollow = false },
	"noexec":      func(o *fuse.Options) { o.NoExec = true },
	"exec":        func(o *fuse.Options) { o.NoExec = false },
	"suid":        func(o *fuse.Options) { o.Suid = true },
	"nosuid":      func(o *fuse.Options) { o.Suid = false },
	"dev":         func(o *fuse.Options) { o.Dev = true },
	"nodev":       func(o *fuse.Options) { o.Dev = false },
	"allow_other": func(o *fuse.Options) { o.AllowOther = true },
	"stream":      func(o *fuse.Options) { o.Stream = true },
	"idmap":       func(o *fuse.Options) { o.IDMap = true },
}

// enablingOptions stand for suid and dev, which mount(8) does not pass on.
var enablingOptions = map[string]string{"allow_suid": "suid", "allow_dev": "dev"}

// splitOptions returns the options in a list, with enablingOptions replaced. mount(8) moves nosuid
// and nodev to the front, so those win wherever they stand.
func splitOptions(text string) []string {
	words := mountspec.SplitOptions(text)
	for i, word := range words {
		plain, enables := enablingOptions[word]
		if enables && slices.Contains(words, "no"+plain) {
			words[i] = "no" + plain
		} else if enables {
			words[i] = plain
		}
	}
	return words
}

// otherOptions concern mount(8), systemd and fsck(8), or ask for what is so anyway.
var otherOptions = []string{
	"defaults", "_netdev", "auto", "noauto", "nofail", "user", "nouser", "users", "nousers", "owner", "noowner", "group",
	"nogroup", "diratime", "nodiratime", "default_permissions", "comment", "silent", "loud",
	// These have no effect on a FUSE mount. docs/dev/client.md gives the reasons.
	"norelatime", "nostrictatime", "lazytime", "nolazytime", "iversion", "noiversion", "mand", "nomand",
}

// contextOptions are the SELinux options. The kernel interprets them.
var contextOptions = []string{"context", "fscontext", "defcontext", "rootcontext"}

// startingFlags are flags that are no options: they say how and where to start.
var startingFlags = []string{"server", "source", "path", "options", "foreground", "takeover", "ready-fd", "detach", "help"}

// apply takes options over, to flags of fl where they are of these. sloppy ignores those that are unknown.
func (f *mountFlags) apply(fl *pflag.FlagSet, text string, sloppy bool) error {
	if strings.Count(text, `"`)%2 != 0 {
		return cli.Usage("options", "missing closing quote")
	}
	for _, word := range splitOptions(text) {
		name, value, valued := strings.Cut(word, "=")
		if slices.Contains(otherOptions, name) || strings.HasPrefix(name, "x-") || strings.HasPrefix(name, "X-") {
			continue
		}
		known, err := f.applyOne(fl, name, value, valued)
		switch {
		case err != nil:
			return err
		case !known && name == "remount":
			return cli.Usage("option remount", "works only with mount(8)")
		case !known && !sloppy:
			return cli.Usage("option "+strconv.Quote(name), `unknown: see "cfs mount --help"`)
		}
	}
	return nil
}

// remount changes what the kernel keeps of a mount, and nothing of its daemon: mount(8) tells of all options that the mount has,
// the kernel's own among them, so that those that would be new are not known from them.
func remount(point, text string) error {
	// mount(8) names suid and dev neither if the mount has them nor if it lacks them, so they stay.
	// Remount explains a mount point that cannot be found.
	m, _, _ := mountinfo.At(point)
	o := fuse.Options{Suid: m.Suid, Dev: m.Devices}
	for _, name := range splitOptions(text) {
		if set := plainOptions[name]; set != nil {
			set(&o)
		}
	}
	return fuse.Remount(point, &o)
}

// applyOne takes one option over, if it is known.
func (f *mountFlags) applyOne(fl *pflag.FlagSet, name, value string, valued bool) (known bool, err error) {
	// splitOptions has replaced an enabling option unless it has a value, which is an error.
	if set := plainOptions[cmp.Or(enablingOptions[name], name)]; set != nil {
		if valued {
			return true, cli.Usage("option "+name, "takes no value")
		}
		set(&f.Options)
		f.words = append(f.words, name)
		return true, nil
	}
	if slices.Contains(contextOptions, name) {
		if value == "" {
			return true, cli.Usage("option "+name, "requires a value")
		}
		word := name + "=" + value
		f.Options.SecurityContext = strings.TrimPrefix(f.Options.SecurityContext+","+word, ",")
		f.words = append(f.words, word)
		return true, nil
	}
	if name == "uid" || name == "gid" {
		id, err := strconv.ParseUint(value, 10, 32)
		if err != nil || id == 1<<32-1 { // which chown(2) takes for "as it is"
			return true, cli.Usage("option "+name, "invalid user or group ID %q", value)
		}
		n := uint32(id)
		if name == "uid" {
			f.Options.UID = &n
		} else {
			f.Options.GID = &n
		}
		f.words = append(f.words, name+"="+value)
		return true, nil
	}
	if name == "fg" && !valued {
		name, value, valued = "bg", "false", true
	}
	flag := fl.Lookup(strings.ReplaceAll(name, "_", "-"))
	if flag == nil || strings.Contains(name, "-") || slices.Contains(startingFlags, flag.Name) {
		return false, nil
	}
	if !valued {
		if value = flag.NoOptDefVal; value == "" {
			return true, cli.Usage("option "+name, "requires a value")
		}
	}
	if err := cli.Override(fl, flag, value); err != nil {
		return true, cli.Usage("option "+name, "%v", cli.ValueError(err))
	}
	return true, nil
}
