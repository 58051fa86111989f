package cli

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/claudefs/claudefs/internal/hostport"
	"github.com/claudefs/claudefs/internal/units"
)

const (
	// maxSecretBytes bounds a file that holds a secret.
	maxSecretBytes = 64 << 10
	byteOrderMark  = "\ufeff"
)

// normalizer rewrites a flag's text into the form that the flag's own parser accepts.
type normalizer func(text string) (string, error)

// normalized is a flag value whose input passes through a normalizer.
type normalized struct {
	pflag.Value
	normalize normalizer
}

// Set normalizes text and passes it on.
func (v normalized) Set(text string) error {
	text, err := v.normalize(text)
	if err != nil {
		return err
	}
	return v.Value.Set(text)
}

// NormalizeFlags makes the flags accept input as people type it. Run does this for every command,
// so only a flag set outside the command tree needs the call.
func NormalizeFlags(fl *pflag.FlagSet) {
	fl.VisitAll(func(f *pflag.Flag) {
		_, done := f.Value.(normalized)
		if normalize := normalizerFor(f); normalize != nil && !done {
			f.Value = normalized{f.Value, normalize}
		}
	})
}

// normalizerFor selects by the flag's type, and for strings by its name: every command uses the
// same names for addresses and secrets. It returns nil if the flag needs no normalizer.
func normalizerFor(f *pflag.Flag) normalizer {
	kind := f.Value.Type()
	if kind == "string" || kind == "stringSlice" {
		switch f.Name {
		case "server", "seed", "seed-nodes":
			return normalizeServers
		case "listen", "advertise":
			return addressNormalizer(hostport.ServerPort)
		case "metrics", "metrics-http":
			return addressNormalizer(hostport.MetricsPort)
		case "replication-target":
			return addressNormalizer(hostport.ConduitPort)
		case "token", "bootstrap-token", "conduit-token", "otlp-headers", "secret":
			return ReadSecret
		}
	}
	switch {
	case kind == "duration":
		return func(text string) (string, error) {
			d, err := units.ParseDuration(text)
			return d.String(), err
		}
	case strings.HasSuffix(kind, "Slice"):
		return normalizeList
	}
	return nil
}

func normalizeList(text string) (string, error) {
	if strings.Contains(text, `"`) {
		return text, nil // CSV quoting protects commas and spaces.
	}
	items, err := hostport.SplitList(text)
	return strings.Join(items, ","), err
}

func normalizeServers(text string) (string, error) {
	if strings.HasPrefix(text, `"`) {
		return text, nil
	}
	addrs, err := hostport.ParseList(text, hostport.ServerPort)
	return strings.Join(addrs, ","), err
}

// addressNormalizer adds the default port to an address. It leaves "" and "off" unchanged.
func addressNormalizer(defaultPort int) normalizer {
	return func(text string) (string, error) {
		if text == "" || text == "off" {
			return text, nil
		}
		return hostport.Parse(text, defaultPort)
	}
}

// ReadSecret replaces "@FILE" with the file's content, without surrounding white space.
func ReadSecret(text string) (string, error) {
	path, ok := strings.CutPrefix(text, "@")
	if !ok {
		return text, nil
	}
	raw, err := readLimited(path, maxSecretBytes)
	if err != nil {
		return "", err
	}
	secret := strings.TrimSpace(strings.TrimPrefix(string(raw), byteOrderMark))
	if secret == "" {
		return "", fmt.Errorf("%s is empty", path)
	}
	return secret, nil
}

// readLimited reads a file of at most limit bytes.
func readLimited(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err == nil && len(raw) > limit {
		err = fmt.Errorf("%s is larger than %s", path, units.Bytes(limit))
	}
	return raw, err
}
