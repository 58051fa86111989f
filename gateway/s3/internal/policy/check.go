package policy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/versity/versitygw/auth"
)

// conditionKeys lists the supported keys that versitygw takes from a request, in lower case. It
// also takes s3:authType, s3:signatureAge, s3:if-match and s3:if-none-match, which gateways of
// older releases cannot enforce.
var conditionKeys = []string{
	"aws:currenttime", "aws:epochtime", "aws:referer", "aws:securetransport", "aws:sourceip", "aws:useragent",
	"s3:delimiter", "s3:max-keys", "s3:prefix", "s3:versionid", "s3:x-amz-acl",
}

// refusedActions lists actions that versitygw accepts for operations that the gateway lacks. A
// gateway of an older release cannot parse a policy that names one, and fails every request.
var refusedActions = []auth.Action{
	auth.GetIncompleteUploadAction, auth.GetObjectAnnotationAction, auth.PutObjectAnnotationAction,
	auth.DeleteObjectAnnotationAction, auth.ListObjectAnnotationsAction,
}

// similarActions lists actions that a useful wildcard may match along with refusedActions.
var similarActions = []auth.Action{
	auth.GetObjectAction, auth.GetObjectVersionAction, auth.GetObjectAttributesAction, auth.PutObjectAction,
	auth.PutObjectAclAction, auth.DeleteObjectAction, auth.AbortMultipartUploadAction, auth.ListBucketVersionsAction,
}

// elements lists the members of a statement that select requests.
var elements = []string{"principal", "action", "resource", "condition"}

// members is a JSON object. Its names are in lower case, since versitygw ignores their case.
type members map[string]json.RawMessage

// parseObject parses an object that repeats no name. If names are given, it may have only those.
// Even with an error, it returns the members that it could read.
func parseObject(raw []byte, names ...string) (m members, problem error) {
	d := json.NewDecoder(bytes.NewReader(raw))
	if token, err := d.Token(); err != nil || token != json.Delim('{') {
		return nil, errors.New("a JSON object is missing")
	}
	for m = (members{}); d.More(); {
		var value json.RawMessage
		token, err := d.Token()
		if err = cmp.Or(err, d.Decode(&value)); err != nil {
			return m, err
		}
		name := strings.ToLower(fmt.Sprint(token))
		if m[name] != nil {
			problem = fmt.Errorf("%s appears twice", token)
		} else if names != nil && !slices.Contains(names, name) {
			problem = fmt.Errorf("%s is not supported", token)
		}
		m[name] = value
	}
	return m, problem
}

// values returns a scalar, or the elements of an array, as text.
func values(raw json.RawMessage) (texts []string) {
	var list []json.RawMessage
	if json.Unmarshal(raw, &list) != nil && raw != nil {
		list = []json.RawMessage{raw}
	}
	for _, item := range list {
		var text string
		if json.Unmarshal(item, &text) != nil {
			text = string(item)
		}
		texts = append(texts, text)
	}
	return texts
}

// parseDocument returns the statements of a policy. names are as for parseObject.
func parseDocument(document []byte, names ...string) (statements []json.RawMessage, err error) {
	m, err := parseObject(document, names...)
	if err == nil {
		err = json.Unmarshal(m["statement"], &statements)
	}
	return statements, err
}

// Check returns an error if a part of a bucket's policy would have no effect.
func Check(document []byte, bucket string) error {
	statements, err := parseDocument(document, "version", "id", "statement")
	if err != nil {
		return err
	}
	for _, raw := range statements {
		s, err := parseStatement(raw)
		if err != nil {
			return err
		}
		for _, pattern := range values(s["action"]) {
			matches := func(a auth.Action) bool { return a.Match(auth.Action(pattern)) }
			if slices.ContainsFunc(refusedActions, matches) && !slices.ContainsFunc(similarActions, matches) {
				return fmt.Errorf("the action %s is not supported", pattern)
			}
		}
		for _, resource := range values(s["resource"]) {
			if rest := strings.TrimPrefix(resource, auth.ResourceArnPrefix+bucket); rest != "" && !strings.ContainsAny(rest[:1], "/*?") {
				return fmt.Errorf("the resource %s is in another bucket", resource)
			}
		}
	}
	return nil
}

// parseStatement returns the members of a statement, and an error if it cannot be enforced.
func parseStatement(raw []byte) (members, error) {
	s, err := parseObject(raw, "sid", "effect", "principal", "action", "resource", "condition")
	for _, name := range elements {
		err = cmp.Or(err, checkElement(name, s[name]))
	}
	return s, err
}

// checkElement returns an error if one of elements cannot be enforced. raw is nil if it is absent.
func checkElement(name string, raw json.RawMessage) error {
	if name == "condition" {
		return checkCondition(raw)
	}
	err := checkValues(name, "", raw)
	if err == nil && name == "principal" && raw[0] == '{' {
		_, err = parseObject(raw, "aws")
	}
	return err
}

func checkCondition(condition json.RawMessage) error {
	if len(values(condition)) == 0 {
		return nil
	}
	operators, err := parseObject(condition)
	for operator, raw := range operators {
		keys, keysErr := parseObject(raw, conditionKeys...)
		err = cmp.Or(err, keysErr)
		for key, raw := range keys {
			err = cmp.Or(err, checkValues(key, operator, raw))
		}
	}
	return err
}

// checkValues checks the values of an element, or those of a condition key with an operator.
func checkValues(name, operator string, raw json.RawMessage) error {
	texts := values(raw)
	if len(texts) == 0 {
		return fmt.Errorf("%s has no value", name)
	}
	for _, v := range texts {
		if strings.Contains(v, "${") {
			return fmt.Errorf("the variable in %s is not supported", v)
		}
		if !isOperand(operator, v) {
			return fmt.Errorf("%s is not a valid value for the condition on %s", v, name)
		}
	}
	return nil
}

// isOperand reports whether versitygw can compare a value with an operator, given in lower case.
func isOperand(operator, v string) bool {
	_, numberErr := strconv.ParseFloat(v, 64)
	switch {
	case strings.Contains(operator, "numeric"):
		return numberErr == nil
	case strings.Contains(operator, "date"):
		_, err := time.Parse(time.RFC3339, v)
		return err == nil || numberErr == nil
	case strings.Contains(operator, "bool"):
		_, err := strconv.ParseBool(v)
		return err == nil
	case strings.Contains(operator, "null"):
		return strings.EqualFold(v, "true") || strings.EqualFold(v, "false")
	}
	return true
}
