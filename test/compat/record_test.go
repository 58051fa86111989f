package compat

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claudefs/claudefs/cfs"
	"github.com/claudefs/claudefs/cluster"
	"github.com/claudefs/claudefs/internal/testkit"
	"github.com/claudefs/claudefs/pki"
	"github.com/claudefs/claudefs/test/internal/release"
)

var (
	recordDir = flag.String("record", "", "record a cluster into this directory; see record.sh")
	// Ciphertext does not compress, so an encrypted cluster gets a much smaller workload.
	recordEncrypted  = flag.Bool("record.encrypted", false, "record a small, encrypted cluster")
	recordBin        = flag.String("record.bin", "", "directory of the binaries to record with")
	recordUnreleased = flag.Bool("record.unreleased", false, "fail if this tree's level is released")
)

const (
	deviceBytes = 256 << 20
	// The certificates of a recorded cluster are valid for certLifetime from certEpoch, in 2000.
	certEpoch    = 946_771_200
	certLifetime = 200 * 365 * 24 * time.Hour
)

// TestRecord writes cluster.tar.gz and manifest.txt. The tree "tables" is in Pebble's tables, and
// the tree "log" is only in the Raft log, because the servers are killed before they flush it.
func TestRecord(t *testing.T) {
	if *recordDir == "" {
		t.Skip("run by record.sh")
	}
	if r := release.Newest(); *recordUnreleased && cfs.MaxLevel <= r.Level {
		t.Fatalf("level %d is frozen by release %s: add level %d first", cfs.MaxLevel, r.Version, r.Level+1)
	}
	inSandbox(t, *recordBin, func(dir string) {
		ctx := t.Context()
		authority := t.TempDir()
		ca, volumes := newAuthority(t, authority), hasVolumes(t)
		sites := startRecorded(t, cluster.Spec{Dir: dir, Binary: "cfs", ClusterID: "compat",
			DeviceSizeBytes: deviceBytes, TLS: true, Authority: authority, Encrypt: *recordEncrypted, Faults: true})
		c := sites.A
		a := enrolAdmin(t, c)
		exerciseClockReset(t, c, a)
		m := mount(t, c)
		a.run("journal add", "removed")
		a.run("revoke", strings.Repeat("0", cfs.KeyDigits))
		a.run("token create", "--role", "client")
		if volumes {
			exerciseVolumes(t, a, m)
		}
		write, members := writeTree, []string{cluster.StateFile, "generated-compat.secret", "node-1", "node-2", "node-3"}
		if *recordEncrypted {
			write, members = writeSmallTree, append(members, masterKeyFile)
		} else {
			exerciseFiles(t, c, m)
			exerciseObjects(t, c, a)
			a.run("journal remove", "removed")
			exerciseMembership(t, c, a, m)
		}
		if sites.B != nil {
			exerciseReplication(t, sites, a, m)
		}
		exerciseSuspension(t, m)
		exerciseDelegations(t, c, m)
		exerciseScale(t, c)
		exerciseGateways(t, c, a)
		must(t, c.Stop(ctx))
		extendCertificates(t, dir, ca)
		editState(t, dir)

		c = startCluster(t, dir)
		m = mount(t, c)
		write(t, filepath.Join(m.Point, "tables"), 1000)
		exerciseRanges(t, c, a, m)
		if bytes.Contains(run(t, "cfs", "admin", "node", "--help"), []byte("maintenance")) {
			a.run("node maintenance", "2", "--for", "1h")
			a.run("node maintenance", "2", "--for", "0")
		}
		exerciseTenants(t, c, a)
		if bytes.Contains(run(t, "cfs", "admin", "--help"), []byte("health checks")) {
			a.run("health mute", "clock-skew", "--for", "1h")
			a.run("health unmute", "clock-skew")
			a.run("health mute", "device-grown", "--note", "recorded")
		}
		if bytes.Contains(run(t, "cfs", "admin", "volume", "create", "--help"), []byte("--scratch")) {
			a.run("volume create", "--scratch", "/scratch-volume")
			a.run("token create", "--role", "client", "--uses", "100", "--ttl", "30d")
		}
		must(t, c.Stop(ctx))

		c = startCluster(t, dir)
		a.run("journal add", recordedConsumer)
		m = mount(t, c)
		if volumes {
			a.run("snapshot create", "cfs:/tables", filepath.Base(recordedSnapshot))
			a.run("backup", "--out", filepath.Join(t.TempDir(), "backup"))
			writeManifest(t, "snapshot.txt", filepath.Join(m.Point, recordedSnapshot))
		}
		write(t, filepath.Join(m.Point, "log"), 2000)
		writeAt(t, filepath.Join(m.Point, "tables/overwritten"), 300_000, pattern(3000, 90_000))
		must(t, os.Rename(filepath.Join(m.Point, "tables/inline-max"), filepath.Join(m.Point, "max")))
		must(t, m.Remount(ctx))
		writeManifest(t, "manifest.txt", m.Point)
		must(t, m.Unmount(ctx))
		a.run("fsck", "--wait", "30s")
		must(t, c.KillAll())
		editState(t, dir)

		run(t, "tar", append([]string{"-C", dir, "--sparse", "--hole-detection=raw", "--sort=name",
			"-I", "gzip -9", "-cf", filepath.Join(*recordDir, "cluster.tar.gz")}, members...)...)
	})
}

// exerciseClockReset records an outage and a reset. It comes first, so that no file is dated in the
// future.
func exerciseClockReset(t *testing.T, c *cluster.Cluster, a *admin) {
	if !bytes.Contains(run(t, "cfs", "admin", "--help"), []byte("wrong clocks")) {
		return
	}
	setClocks := func(offset time.Duration) {
		for n := 1; n <= c.Nodes(); n++ {
			must(t, c.Fault(n, cluster.FaultClock, offset))
		}
	}
	setClocks(3 * time.Hour)
	testkit.Eventually(t, "a token from the future", func() bool {
		a.run("token create", "--role", "monitor")
		return slices.ContainsFunc(a.run("token list")["tokens"].([]any), func(token any) bool {
			expires, err := time.Parse(time.RFC3339, fmt.Sprint(token.(map[string]any)["expires"]))
			return err == nil && time.Until(expires) > 3*time.Hour
		})
	})
	setClocks(0)
	testkit.Eventually(t, "the warning", func() bool { return strings.Contains(fmt.Sprint(a.run("status")), "state-ahead") })
	a.run("clock reset")
}

func writeManifest(t *testing.T, name, root string) {
	text := strings.Join(scan(t, root), "\n") + "\n"
	must(t, os.WriteFile(filepath.Join(*recordDir, name), []byte(text), 0o644))
}

// newAuthority writes a certificate authority that is valid for certLifetime into dir.
func newAuthority(t *testing.T, dir string) *cfs.CA {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	start := time.Unix(certEpoch, 0)
	cert := &x509.Certificate{
		Subject: pkix.Name{CommonName: "ClaudeFS test"}, NotBefore: start, NotAfter: start.Add(certLifetime),
		KeyUsage: x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true,
	}
	ca := &cfs.CA{}
	ca.Cert, err = x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	must(t, err)
	ca.Key, err = x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	store, err := pki.OpenStore(dir)
	must(t, err)
	must(t, store.SaveAuthority(ca))
	return ca
}

// extendCertificates replaces each server's certificate with one that is valid for certLifetime.
func extendCertificates(t *testing.T, dir string, ca *cfs.CA) {
	for n := 1; n <= 3; n++ {
		store, err := pki.OpenStore(filepath.Join(dir, "node-"+strconv.Itoa(n), "data/identity"))
		must(t, err)
		id := store.Identity()
		cert, err := pki.Sign(ca, pki.Request{Who: id.Who, Name: id.Cert.Subject.CommonName,
			PublicKey: id.Cert.RawSubjectPublicKeyInfo, Lifetime: certLifetime}, time.Unix(certEpoch, 0))
		must(t, err)
		must(t, store.Save(cert, ca.Cert))
	}
}

// editState removes the mounts from the launcher's state file and turns the restriper off, so that
// files keep the layout in which they were written.
func editState(t *testing.T, dir string) {
	path := filepath.Join(dir, cluster.StateFile)
	text, err := os.ReadFile(path)
	must(t, err)
	var state map[string]json.RawMessage
	must(t, json.Unmarshal(text, &state))
	delete(state, "mounts")
	var nodes []map[string]json.RawMessage
	must(t, json.Unmarshal(state["nodes"], &nodes))
	for _, n := range nodes {
		delete(n, "env") // the directory of injected faults
	}
	state["nodes"], err = json.Marshal(nodes)
	must(t, err)
	delete(state, "master_key_file") // an absolute path
	state["server_args"] = json.RawMessage(`["--restripe-rate=0"]`)
	text, err = json.Marshal(state)
	must(t, err)
	must(t, os.WriteFile(path, text, 0o600))
	must(t, os.RemoveAll(filepath.Join(dir, "mnt")))
}
