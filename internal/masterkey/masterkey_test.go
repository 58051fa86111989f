package masterkey

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func material(seed string) []byte {
	sum := sha256.Sum256([]byte(seed))
	return sum[:]
}

func TestParseAcceptsEveryEncoding(t *testing.T) {
	raw := material("a")
	inHex := hex.EncodeToString(raw)
	for name, text := range map[string]string{
		"raw":             string(raw),
		"raw and newline": string(raw) + "\n",
		"hex":             inHex + "\n",
		"upper-case hex":  " 0x" + strings.ToUpper(inHex) + "\r\n",
		"xxd -p":          inHex[:60] + "\n" + inHex[60:] + "\n",
		"od":              fmt.Sprintf("% x\n", raw),
		"UTF-8 BOM":       "\ufeff" + inHex,
		"UTF-16":          "\xff\xfe" + strings.Join(strings.Split(inHex+"\r\n", ""), "\x00") + "\x00",
		"base64":          base64.StdEncoding.EncodeToString(raw) + "\n",
		"base64url":       base64.RawURLEncoding.EncodeToString(raw),
	} {
		k, err := Parse([]byte(text))
		if err != nil || k.Fingerprint() != newKey(raw).Fingerprint() {
			t.Errorf("%s: got %v, %v; want %v", name, k, err, newKey(raw))
		}
	}
}

func TestLoadExplainsUnusableKeys(t *testing.T) {
	dir, dataDir := t.TempDir(), t.TempDir()
	file := func(dir, name string, data []byte) Source {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		return Source{File: path}
	}
	inside, link := file(dataDir, "key", material("a")), filepath.Join(dir, "link")
	if err := os.Symlink(inside.File, link); err != nil {
		t.Fatal(err)
	}
	t.Setenv(credentialsEnv, "")
	for source, want := range map[Source]string{
		file(dir, "empty", []byte("\n")):       "is empty",
		file(dir, "short", []byte("hunter2")):  "too short: 7 bytes",
		file(dir, "zeros", make([]byte, 32)):   "not random",
		inside:                                 "inside the data directory",
		{File: link}:                           "inside the data directory",
		{File: dir}:                            "is a directory",
		{File: filepath.Join(dir, "missing")}:  "no such file",
		{File: "/dev/urandom"}:                 "too long",
		{Credential: "key"}:                    "is not set",
		{Credential: "../key"}:                 "not a path",
		{Command: "echo sealed >&2; exit 3"}:   `exit status 3: "sealed"`,
		{Command: "yes"}:                       "too long",
		{Command: "true"}:                      "is empty",
		{File: inside.File, Command: "cat -n"}: "more than one source",
	} {
		_, err := Options{Source: source}.Load(t.Context(), dataDir)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: got %v, want %q", source, err, want)
		}
	}
}

func TestSourcesGiveTheSameKey(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "key")
	if err := os.WriteFile(path, material("a"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv(credentialsEnv, dir)
	for _, source := range []Source{{File: path}, {Credential: "key"}, {Command: "base64 '" + path + "'"}} {
		ring, err := Options{Source: source}.Load(t.Context(), t.TempDir())
		if err != nil || ring.Current().Fingerprint() != newKey(material("a")).Fingerprint() {
			t.Errorf("%+v: got %v, %v", source, ring.Current(), err)
		}
	}
}

func TestUnwrap(t *testing.T) {
	old, next := newKey(material("a")), newKey(material("b"))
	wrapped := old.Wrap("test", []byte("secret"))
	if got, err := NewRing(next, old).Unwrap("test", wrapped); err != nil || string(got) != "secret" {
		t.Errorf("with the previous key: got %q, %v", got, err)
	}
	for want, ring := range map[error]*Ring{ErrMissing: nil, ErrWrong: NewRing(next), ErrDamaged: NewRing(old)} {
		if _, err := ring.Unwrap("other purpose", wrapped); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	if bytes.Equal(wrapped, old.Wrap("test", []byte("secret"))) {
		t.Error("Wrap repeated a nonce")
	}
}

func FuzzParse(f *testing.F) {
	f.Add(material("a"))
	f.Add([]byte(hex.EncodeToString(material("a"))))
	f.Add([]byte("\xff\xfea\x00"))
	ring := NewRing(newKey(material("a")))
	f.Add(ring.Current().Wrap("test", []byte("secret")))
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := Parse(data); err == nil && len(data) < KeyBytes {
			t.Errorf("accepted a key of %d bytes", len(data))
		}
		if got, err := ring.Unwrap("test", data); err == nil && string(got) != "secret" {
			t.Errorf("unwrapped %q", got)
		}
	})
}
