package policy

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/versity/versitygw/auth"
)

// versionActions maps an action to the one that versitygw checks instead if a request names the
// version "null", which is the same object.
var versionActions = map[auth.Action]auth.Action{
	auth.GetObjectAction:           auth.GetObjectVersionAction,
	auth.GetObjectAttributesAction: auth.GetObjectVersionAttributesAction,
	auth.GetObjectTaggingAction:    auth.GetObjectVersionTaggingAction,
	auth.PutObjectTaggingAction:    auth.PutObjectVersionTaggingAction,
	auth.DeleteObjectAction:        auth.DeleteObjectVersionAction,
	auth.DeleteObjectTaggingAction: auth.DeleteObjectVersionTaggingAction,
}

// Effective returns the document that versitygw must evaluate, with NormalizeKey, to enforce a
// stored policy. Release 0.2.0 stored statements that Check refuses. Effective leaves out such an
// Allow, broadens such a Deny, and reports whether it has broadened one.
//
// A policy stays with its directory through a rename, clone or restore. A Deny therefore applies to
// the bucket whatever name its resources have for it.
//
// The result is valid only for the given keys. If one has a conflict name, a Deny applies if it
// matches any of its originals, and an Allow only if it matches all.
func Effective(document []byte, bucket string, keys ...string) (_ []byte, broadened bool, _ error) {
	statements, err := parseDocument(document)
	if err != nil {
		return nil, false, err
	}
	effective, copies := []map[string]any{}, conflictCopies(keys)
	for _, raw := range statements {
		s, err := parseStatement(raw)
		allows := s.allows()
		if err != nil && allows {
			continue
		} else if err != nil {
			s, broadened = broaden(raw), true
		}
		actions, resources := values(s["action"]), values(s["resource"])
		for plain, versioned := range versionActions {
			if slices.ContainsFunc(actions, func(a string) bool { return plain.Match(auth.Action(a)) }) {
				actions = append(actions, string(versioned))
			}
		}
		for i, resource := range resources {
			if !allows {
				resource = auth.ResourceArnPrefix + bucket + resource[strings.IndexAny(resource+"/", "/*?"):]
			}
			if arn, key, ok := strings.Cut(resource, "/"); ok {
				resource = arn + "/" + NormalizeKey(key)
			}
			resources[i] = resource
		}
		if allows && !copies.allowedBy(bucket, resources) {
			continue
		} else if !allows {
			resources = append(resources, copies.deniedBy(bucket, resources)...)
		}
		effective = append(effective, map[string]any{
			"Effect": s["effect"], "Principal": s["principal"], "Action": actions, "Resource": resources, "Condition": s["condition"],
		})
	}
	document, err = json.Marshal(map[string]any{"Statement": effective})
	return document, broadened, err
}

// Allows reports whether a policy that has passed Check has a statement with the effect Allow.
func Allows(document []byte) bool {
	statements, _ := parseDocument(document) // An absent policy has none.
	return slices.ContainsFunc(statements, func(raw json.RawMessage) bool {
		s, _ := parseStatement(raw)
		return s.allows()
	})
}

func (m members) allows() bool { return slices.Equal(values(m["effect"]), []string{"Allow"}) }

// broaden returns a Deny that refuses at least what a statement was meant to refuse. Each element
// that is missing or cannot be enforced matches everything.
func broaden(statement []byte) members {
	s := members{"effect": []byte(`"Deny"`), "principal": []byte(`"*"`), "action": []byte(`"s3:*"`), "resource": []byte(`"*"`)}
	given, err := parseObject(statement)
	if err != nil {
		return s
	}
	given["resource"] = variable.ReplaceAll(given["resource"], []byte("*"))
	for _, name := range elements {
		if given["not"+name] == nil && checkElement(name, given[name]) == nil {
			s[name] = given[name]
		}
	}
	return s
}

// variable matches a policy variable in JSON text.
var variable = regexp.MustCompile(`\$\{[^}"\\]*\}`)

var swapAsterisks = strings.NewReplacer("*", "\x00", "\x00", "*")

// NormalizeKey exchanges asterisks and NUL bytes, which no key has. versitygw takes a wildcard
// literally if the key has an asterisk in its place, so "*" would not match the key "*x". It
// normalizes both keys and patterns, which restores the wildcards that Effective has exchanged.
func NormalizeKey(key string) string { return swapAsterisks.Replace(key) }
