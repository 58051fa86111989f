package policy

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/versity/versitygw/auth"

	"github.com/claudefs/claudefs/internal/conflictname"
)

// maxOriginals bounds the originals of a key, which double with each conflict name in it.
const maxOriginals = 16

// Originals returns the keys that result if any of the conflict names in a key are replaced by
// their original names. known is false if replication has cut or lost such a name, or if there are
// too many.
func Originals(key string) (originals []string, known bool) {
	if !strings.Contains(key, conflictname.Tag) && !strings.Contains(key, conflictname.ParkedTag) {
		return nil, true
	}
	keys := []string{""} // The first is always key itself.
	for component := range strings.SplitAfterSeq(key, "/") {
		name := strings.TrimSuffix(component, "/")
		original, kind := conflictname.Original(name)
		tooMany := kind == conflictname.Known && 2*len(keys) > maxOriginals
		if kind == conflictname.Unknown || tooMany {
			return nil, false
		}
		for i, start := range keys {
			keys[i] = start + component
			if kind == conflictname.Known {
				keys = append(keys, start+original+component[len(name):])
			}
		}
	}
	return keys[1:], true
}

// conflictCopy is a key that has a conflict name.
type conflictCopy struct {
	key       string
	originals []string // nil if they are unknown
}

// copySet holds the keys of a request that have conflict names.
type copySet []conflictCopy

func conflictCopies(keys []string) (copies copySet) {
	for _, key := range keys {
		if originals, known := Originals(key); len(originals) > 0 || !known {
			copies = append(copies, conflictCopy{key, originals})
		}
	}
	return copies
}

// deniedBy returns the resources that a Deny needs besides its own, to cover the copies whose
// originals it may match.
func (copies copySet) deniedBy(bucket string, resources []string) (more []string) {
	for _, c := range copies {
		denied := slices.ContainsFunc(c.originals, func(key string) bool { return matchesAny(resources, bucket, key) })
		if c.originals == nil {
			dir := objectARN(bucket, c.directory())
			denied = slices.ContainsFunc(resources, func(pattern string) bool { return mayMatchBelow(pattern, dir) })
		}
		if denied {
			// The key is not normalized, so versitygw takes its asterisks literally.
			more = append(more, objectARN(bucket, c.key))
		}
	}
	return more
}

// allowedBy reports whether the resources of an Allow surely match all originals of the copies.
func (copies copySet) allowedBy(bucket string, resources []string) bool {
	for _, c := range copies {
		if c.originals == nil {
			// A pattern that ends in a wildcard and matches a directory's key matches all keys below.
			coversDirectory := func(pattern string) bool {
				return strings.HasSuffix(asMatched(pattern), "*") && matchesAny([]string{pattern}, bucket, c.directory())
			}
			if !slices.ContainsFunc(resources, coversDirectory) {
				return false
			}
		}
		if slices.ContainsFunc(c.originals, func(key string) bool { return !matchesAny(resources, bucket, key) }) {
			return false
		}
	}
	return true
}

// directory returns the part of the key before its first conflict name.
func (c conflictCopy) directory() (dir string) {
	for component := range strings.SplitAfterSeq(c.key, "/") {
		if _, kind := conflictname.Original(strings.TrimSuffix(component, "/")); kind != conflictname.Ordinary {
			break
		}
		dir += component
	}
	return dir
}

func objectARN(bucket, key string) string { return auth.ResourceArnPrefix + bucket + "/" + key }

// asMatched returns a resource of an effective policy as versitygw matches it.
func asMatched(resource string) string {
	if arn, key, ok := strings.Cut(resource, "/"); ok {
		return arn + "/" + NormalizeKey(key)
	}
	return resource
}

func matchesAny(resources []string, bucket, key string) bool {
	arn := objectARN(bucket, NormalizeKey(key))
	return slices.ContainsFunc(resources, func(pattern string) bool { return auth.Resources{}.Match(asMatched(pattern), arn, nil) })
}

// mayMatchBelow reports whether a pattern may match a resource that starts with dir.
func mayMatchBelow(pattern, dir string) bool {
	pattern = asMatched(pattern)
	wildcard := strings.IndexAny(pattern, "*?")
	startsAbove := wildcard >= 0 && strings.HasPrefix(dir, pattern[:wildcard])
	return startsAbove || strings.HasPrefix(pattern, dir)
}

// NamesPrefix reports whether a policy may have a condition on the prefix of a listing.
func NamesPrefix(document []byte) bool {
	var decoded any
	if json.Unmarshal(document, &decoded) != nil {
		return true
	}
	text, err := json.Marshal(decoded) // This removes escapes.
	return err != nil || bytes.Contains(bytes.ToLower(text), []byte(`"s3:prefix"`))
}

// CopyPrefixes returns the prefixes that stand for prefix in the directory where it ends: one of
// them selects the original of each conflict copy that prefix selects there.
func CopyPrefixes(prefix string) (prefixes []string) {
	at := strings.LastIndexByte(prefix, '/') + 1
	start, ok := strings.CutPrefix(prefix[at:], ".")
	if !ok {
		return nil
	}
	for n := range len(conflictname.Tag) { // The prefix may end within the tag.
		if name, ok := strings.CutSuffix(start, conflictname.Tag[:n]); ok {
			prefixes = append(prefixes, prefix[:at]+name)
		}
	}
	return prefixes
}
