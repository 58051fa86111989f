package masterkey

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// maxInputBytes bounds a key file or the output of a key command.
	maxInputBytes = 4096
	// minDistinctBytes rejects input such as /dev/zero. A random key has about 30 distinct bytes.
	minDistinctBytes = 8

	createHint = `create one with "head -c 32 /dev/urandom > FILE"`
)

// Parse returns the key in data, which holds at least KeyBytes random bytes: raw, in hexadecimal or
// in base64. All three forms give the same key. Other text of that length is used as it is, without
// surrounding white space. Errors never quote data.
func Parse(data []byte) (*Key, error) {
	if len(data) > maxInputBytes {
		return nil, fmt.Errorf("more than %d bytes, which is too long for a key: %s", maxInputBytes, createHint)
	}
	material := decode(data)
	distinct := map[byte]bool{}
	for _, b := range material {
		distinct[b] = true
	}
	switch {
	case len(material) == 0:
		return nil, errors.New("the key is empty: " + createHint)
	case len(material) < KeyBytes:
		return nil, fmt.Errorf("the key is too short: %d bytes, want at least %d: %s", len(material), KeyBytes, createHint)
	case len(distinct) < minDistinctBytes:
		return nil, fmt.Errorf("the key is not random: it has only %d distinct byte values: %s", len(distinct), createHint)
	}
	return newKey(material), nil
}

// decode returns the key material in data.
func decode(data []byte) []byte {
	text, ok := asText(data)
	if !ok {
		if rest := string(data[min(len(data), KeyBytes):]); rest == "\n" || rest == "\r\n" {
			return data[:KeyBytes]
		}
		return data
	}
	compact := strings.Join(strings.Fields(text), "") // xxd, od and base64 break their lines.
	if b, err := hex.DecodeString(strings.TrimPrefix(compact, "0x")); err == nil {
		if len(b) >= KeyBytes {
			return b
		}
		return []byte(text)
	}
	for _, enc := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
		if b, err := enc.DecodeString(strings.TrimRight(compact, "=")); err == nil && len(b) >= KeyBytes {
			return b
		}
	}
	return []byte(text)
}

// asText returns data without a byte order mark and surrounding white space, if it is text.
func asText(data []byte) (string, bool) {
	if wide, ok := bytes.CutPrefix(data, []byte{0xff, 0xfe}); ok { // UTF-16, as PowerShell writes it
		data = bytes.ReplaceAll(wide, []byte{0}, nil)
		if len(wide) != 2*len(data) {
			return "", false
		}
	}
	text := strings.TrimSpace(strings.TrimPrefix(string(data), "\ufeff"))
	binary := func(r rune) bool { return !unicode.IsGraphic(r) && !unicode.IsSpace(r) }
	return text, utf8.ValidString(text) && !strings.ContainsFunc(text, binary)
}
