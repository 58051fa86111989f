package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/claudefs/claudefs/cmd/internal/cli"
	"github.com/claudefs/claudefs/cmd/internal/clitest"
)

var update = flag.Bool("update", false, "append new items to the golden lists")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestGolden(t *testing.T) {
	clitest.Binary{Roots: []*cobra.Command{newRoot()}, Documents: map[string]any{"version": cli.VersionDoc{}}}.Check(t, *update)
}

func TestUsageErrors(t *testing.T) {
	etc := t.TempDir()
	t.Setenv(cli.NoConfigEnv, "")
	t.Setenv("CFS_CONFIG_DIR", etc)
	for _, tc := range []struct{ config, args, want string }{
		{"", "--export s3", `--export: invalid path "s3"`},
		{"", "--umask 0999", "--umask: invalid value"},
		{"", "--umask 1777", "--umask: invalid value"},
		{"", "--listen 127.0.0.1:99999", "--listen: "},
		{"", "--domain https://s3", "--domain: invalid name"},
		{"", "--tls-cert cert.pem", "HTTPS needs both"},
		{"", "--tls-cert /missing/cert.pem --tls-key /missing/key.pem", "/missing/cert.pem: no such file"},
		{"", "--upload-expiry 7s", "--upload-expiry: must be at least 1m"},
		{"", "--memory 1MiB", "--memory: must be at least 32MiB"},
		{"max-requests = 0", "", "--max-requests: invalid value 0"},
		{`bucket = "x"`, "", `key "bucket": unknown key`},
	} {
		must(t, os.WriteFile(filepath.Join(etc, "s3.toml"), []byte(tc.config), 0o644))
		root, stderr := newRoot(), new(bytes.Buffer)
		root.SetArgs(append(strings.Fields(tc.args), "--tls=off", "--server=unix:"+filepath.Join(etc, "none")))
		if status := cli.Run(t.Context(), root, stderr); status != cli.ExitUsage || !strings.Contains(stderr.String(), tc.want) {
			t.Errorf("%q with %q: exit %d, %q; want 2 and %q", tc.args, tc.config, status, stderr, tc.want)
		}
	}
}

func TestCertificateIsReloaded(t *testing.T) {
	certFile, keyFile := filepath.Join(t.TempDir(), "cert"), filepath.Join(t.TempDir(), "key")
	write := func(name, kind string, der []byte, serial int64) {
		must(t, os.WriteFile(name, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		must(t, os.Chtimes(name, time.Time{}, time.Unix(serial, 0)))
	}
	// issue writes a certificate, and returns a function that writes its key.
	issue := func(serial int64) func() {
		public, private, err := ed25519.GenerateKey(nil)
		must(t, err)
		template := &x509.Certificate{SerialNumber: big.NewInt(serial)}
		cert, err := x509.CreateCertificate(nil, template, template, public, private)
		must(t, err)
		key, err := x509.MarshalPKCS8PrivateKey(private)
		must(t, err)
		write(certFile, "CERTIFICATE", cert, serial)
		return func() { write(keyFile, "PRIVATE KEY", key, serial) }
	}
	issue(1)()
	cfg, err := loadCertificate(certFile, keyFile, slog.New(slog.DiscardHandler))
	must(t, err)
	want := func(serial int64) {
		t.Helper()
		if cert, err := cfg.GetCertificate(nil); err != nil || cert.Leaf.SerialNumber.Int64() != serial {
			t.Errorf("certificate %v, %v; want serial number %d", cert.Leaf.SerialNumber, err, serial)
		}
	}
	want(1)
	writeKey := issue(2)
	want(1)
	writeKey()
	want(2)
}
