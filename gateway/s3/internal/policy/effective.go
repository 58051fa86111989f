package policy

import (
	"encoding/json"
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
// Allow, and returns an error for such a Deny.
func Effective(document []byte) ([]byte, error) {
	statements, err := parseDocument(document)
	if err != nil {
		return nil, err
	}
	effective := []map[string]any{}
	for _, raw := range statements {
		s, err := parseStatement(raw)
		allows := slices.Equal(values(s["effect"]), []string{"Allow"})
		if err != nil && allows {
			continue
		} else if err != nil {
			return nil, err
		}
		actions, resources := values(s["action"]), values(s["resource"])
		for plain, versioned := range versionActions {
			if !allows && slices.ContainsFunc(actions, func(a string) bool { return plain.Match(auth.Action(a)) }) {
				actions = append(actions, string(versioned))
			}
		}
		for i, resource := range resources {
			if bucket, key, ok := strings.Cut(resource, "/"); ok {
				resources[i] = bucket + "/" + NormalizeKey(key)
			}
		}
		effective = append(effective, map[string]any{
			"Effect": s["effect"], "Principal": s["principal"], "Action": actions, "Resource": resources, "Condition": s["condition"],
		})
	}
	return json.Marshal(map[string]any{"Statement": effective})
}

var swapAsterisks = strings.NewReplacer("*", "\x00", "\x00", "*")

// NormalizeKey exchanges asterisks and NUL bytes, which no key has. versitygw takes a wildcard
// literally if the key has an asterisk in its place, so "*" would not match the key "*x". It
// normalizes both keys and patterns, which restores the wildcards that Effective has exchanged.
func NormalizeKey(key string) string { return swapAsterisks.Replace(key) }
