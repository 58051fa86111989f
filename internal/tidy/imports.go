package tidy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// row of the import table: what the packages at and below dir may import of
// this module. The longest dir that fits a package is its row.
type row struct {
	dir string
	may []string // directories; "dir/..." includes those below
	why string
}

// importTable follows docs/dev/ARCHITECTURE.md: imports point down only. Tests may
// import anything. A package may always import those below its own row's
// directory unless they have a row of their own, and everybody but the pure
// packages may import internal/invariants and the leaves of leaves.go.
var importTable = []row{
	{"cmd", []string{"..."}, "commands wire everything together, and nobody imports them"},
	{"test", []string{"..."}, "whole-cluster tests see everything"},

	{"fuse", []string{"internal/loss", "internal/fusehost", "internal/fusermount", "internal/planted", "internal/sysmem", "client", "perm", "fuse/filecache", "fuse/internal/...", "bpf", "internal/mountctl", "internal/mountinfo", "internal/mountkeep", "internal/ratelimit", "cfs"}, "a front end stands on the client alone; bpf measures how long requests wait in the kernel"},
	{"gateway/internal/contact", []string{"internal/ratelimit", "cfs"}, "all gateways abandon requests by the same rules"},
	{"gateway/nfs", []string{"gateway/internal/contact", "vfs", "perm", "client", "internal/durable", "cfs"}, "a gateway translates its protocol into calls of vfs"},
	{"gateway/nfs/internal/nfstest", []string{"admin", "client", "internal/sim/simhost", "internal/sim/simnet", "internal/testkit/testcluster", "cfs"}, "the gateway's tests run against a real server"},
	{"gateway/s3", []string{"gateway/internal/contact", "internal/ratelimit", "vfs", "perm", "client", "cfs"}, "a gateway translates its protocol into calls of vfs"},
	{"sdk", []string{"vfs", "perm", "client", "identity", "pki", "cfs"}, "a path layer over vfs, which connects by itself"},
	{"vfs", []string{"client", "perm", "cfs"}, "a front end's checks, over the client alone"},
	{"fuse/filecache", []string{"internal/durable", "cfs"}, "whole files in a local directory, whoever brings and reads them"},
	{"fuse/internal/kernel", []string{"iopath", "internal/fusehost", "cfs"}, "the transports know the FUSE protocol and iopath's rings, and no client"},
	{"fuse/internal/kernelcache", []string{"cfs"}, "the record of the kernel's caches has no I/O, and knows no handler"},
	{"fuse/internal/pageflush", nil, "it knows only the kernel"},
	{"fuse/internal/synchook", nil, "it knows only the kernel"},
	{"fuse/internal/procjobs", []string{"internal/loss", "internal/fusehost", "internal/mountinfo"}, "reads processes and control groups, and knows no handler"},
	{"fuse/internal/handover", []string{"internal/loss", "fuse/internal/kernel", "fuse/filecache", "client", "cfs"}, "what passes from one daemon to the next knows no handler"},
	{"fuse/internal/passthrough", []string{"fuse/internal/kernel", "fuse/internal/handover", "fuse/filecache", "client", "perm", "cfs"}, "pins and fills reach the client through interfaces, and know no handler"},
	{"node", []string{"internal/ops", "internal/mountinfo", "internal/loss", "internal/rowpack", "admin", "internal/mapdelta", "store", "raftmeta", "raftmeta/kv", "replication", "client", "identity", "wire", "wire/wirepb", "nvme", "iopath", "pki", "internal/backup", "internal/durable", "internal/masterkey", "internal/scrape", "internal/sysmem", "internal/ratelimit", "cfs"}, "a node joins the services of a server; its restriper is a client of its own cluster"},
	{"cluster", []string{"sdk", "identity", "wire", "wire/wirepb", "bpf", "internal/fusermount", "internal/mountinfo", "internal/verify/nfsclient", "internal/verify/s3client", "internal/ports", "internal/rawdisk", "internal/report", "internal/scrape", "cfs"}, "a cluster drives the binaries by exec, as a user does; the demo also observes them"},
	{"perf", []string{"perf/internal/costs", "sdk", "internal/report", "internal/verify/nfsclient", "internal/verify/s3client", "internal/verify/smb2client", "client", "identity", "pki", "wire", "wire/wirepb", "nvme", "iopath", "ec", "cfs", "bpf", "cluster", "internal/ceiling", "internal/latency", "internal/mountinfo", "internal/ports", "internal/rawdisk", "internal/scrape", "internal/units"}, "a load tool starts servers with package cluster and measures the client and the mechanisms"},
	{"perf/internal/costs", []string{"perf/internal/benchutil", "cluster", "pki", "wire", "internal/verify/nfsclient", "internal/verify/posixcheck", "internal/verify/s3client", "cfs"}, "it drives the programs of any release through their protocols, so it links no client"},
	{"deploy", []string{"admin", "client", "identity", "pki", "wire", "cluster", "cluster/proxy", "internal/...", "cfs"}, "cfs-dev drives the programs as an administrator does, and validates them as a client"},
	{"admin", []string{"internal/ops", "internal/loss", "wire", "wire/wirepb", "pki", "internal/backup", "internal/durable", "internal/masterkey", "internal/placement", "cfs"}, "administration needs no session, so replication and management can use it without a client"},
	{"replication", []string{"replication/internal/...", "client", "raftmeta/fsm", "wire", "wire/wirepb", "internal/repl", "cfs"}, "the service joins the link and the streams; node gives it the leader's state"},
	{"replication/internal/idmap", []string{"cfs"}, "a pure translation of IDs"},
	{"replication/conduit", []string{"replication/internal/relay", "wire", "cfs"}, "the relay knows no file system, and nothing of what it carries"},
	{"replication/internal/link", []string{"replication/internal/relay", "cfs"}, "a transport between sites: it knows neither Raft nor the records"},
	{"replication/internal/relay", []string{"cfs"}, "the protocol that a site and the conduit share"},
	{"replication/internal/spans", nil, "a data structure"},
	{"replication/internal/merge", []string{"replication/internal/spans", "raftmeta/fsm", "internal/repl", "perm", "cfs"}, "the planner is a pure function of two states"},
	{"replication/internal/localsite", []string{"raftmeta/fsm", "cfs"}, "the interfaces that the stream and the policy merger share"},
	{"replication/internal/stream", []string{"replication/internal/localsite", "replication/internal/merge", "replication/internal/spans", "client", "raftmeta/fsm", "internal/repl", "perm", "cfs"}, "the source and the applier know neither Raft nor the transport"},
	{"mgmt", []string{"admin", "perm", "wire", "internal/durable", "cfs"}, "management uses the cluster through admin alone, so the file system never depends on it"},
	{"bpf", []string{"cfs"}, "observation stands beside what it observes"},

	{"identity", []string{"wire", "wire/wirepb", "pki", "internal/durable", "cfs"}, "enrolment needs a connection and a key store, and no session"},
	{"client", []string{"internal/ops", "internal/loss", "internal/rowpack", "wire", "wire/wirepb", "ec", "iopath", "identity", "pki", "perm", "client/internal/...", "internal/boottime", "internal/mapdelta", "internal/ratelimit", "internal/planted", "cfs"}, "a client speaks wire: it never reaches into a service"},
	{"store", []string{"wire", "wire/wirepb", "nvme", "iopath", "ec", "internal/durable", "cfs"}, "services never import each other: node joins them"},
	{"raftmeta", []string{"internal/ops", "internal/loss", "raftmeta/...", "wire", "wire/wirepb", "pki", "internal/backup", "internal/boottime", "internal/durable", "internal/mapdelta", "internal/masterkey", "internal/placement", "internal/planted", "internal/sysmem", "internal/ratelimit", "cfs"}, "services never import each other: node joins them"},
	{"raftmeta/kv", []string{"raftmeta/fsm", "internal/durable", "internal/masterkey", "cfs"}, "a KV implements what the machine asks for"},
	{"raftmeta/wal", []string{"internal/durable", "internal/masterkey", "internal/planted", "cfs"}, "the log carries bytes and knows no commands"},
	{"raftmeta/internal/nameindex", []string{"cfs"}, "the index gets listings and changes from the leader"},
	{"raftmeta/internal/holders", []string{"raftmeta/fsm", "cfs"}, "the index gets its changes and its view of the state from the leader"},
	{"internal/rowpack", []string{"internal/ops", "cfs"}, "the restriper and the separation of volumes relocate rows in the same way"},
	{"raftmeta/lease", []string{"internal/stride", "cfs"}, "the table is pure: a transcript says all that it does"},
	{"raftmeta/fsm", []string{"internal/ops", "internal/use", "perm", "internal/layout", "internal/placement", "internal/repl", "cfs"}, "the machine is pure: every replica and every replay computes the same state"},

	{"wire", []string{"wire/wirepb", "iopath", "internal/planted", "cfs"}, "a mechanism: frames and connections, not what they are for"},
	{"wire/wirepb", nil, "generated messages are a leaf"},
	{"perm", []string{"cfs"}, "servers and front ends check permissions by the same rules"},
	{"ec", []string{"cfs"}, "pure arithmetic"},
	{"pki", []string{"internal/durable", "cfs"}, "keys and certificates: it knows no connections"},
	{"nvme", []string{"iopath", "internal/planted", "cfs"}, "a mechanism: devices and the log on them"},
	{"iopath", []string{"cfs"}, "a mechanism: it knows no file system"},

	{"cfs", nil, "the vocabulary is a leaf: everybody imports it"},
	{"internal", []string{"cfs"}, "internal packages are leaves"},
	{"internal/durable", []string{"internal/hostfs"}, "the simulator checks what it makes durable"},
	{"internal/masterkey", []string{"internal/hostfs"}, "simulated backups read their key files"},
	{"internal/sim", []string{"nvme", "iopath", "internal/hostfs", "internal/notify", "cfs"}, "simulated hardware implements the interfaces of the real one"},
	{"internal/sim/simkernel", []string{"internal/loss", "internal/top", "perm", "internal/fusehost", "internal/notify", "cfs"}, "the kernel's model knows the handlers only by their protocol"},
	{"internal/fusehost", []string{"internal/loss", "internal/top"}, "the interface between the FUSE handlers and the kernel's model"},
	{"internal/testkit/testcluster", []string{"node", "admin", "client", "identity", "pki", "wire", "wire/wirepb", "raftmeta", "replication/conduit", "internal/hostfs", "internal/ports", "internal/sim/...", "cfs"}, "real servers for the tests of other packages"},
	{"internal/repl", []string{"perm", "cfs"}, "the state machine and both sites share the records of replication"},
	{"internal/ports", nil, "port reservations for clusters, and their helper for tests"},
	{"internal/ceiling", nil, "the baseline for the data path shares no code with it"},
	{"internal/takeover", []string{"cfs"}, "two releases of the mount's daemon share this protocol"},
	{"internal/mountctl", []string{"internal/loss", "internal/top", "cfs"}, "the mount and its tools share the requests of the Samba module"},
	{"internal/rawdisk", []string{"cfs"}, "what the demo and perf both measure a disk with"},
	{"internal/placement", []string{"internal/invariants", "internal/layout", "internal/units", "cfs"}, "the planner is pure, so simulations run the real one"},
	{"internal/sysmem", nil, "servers and clients size their defaults by the same figure"},
	{"internal/ratelimit", []string{"cfs"}, "clients, stores and the leader share one token bucket"},
	{"internal/mapdelta", []string{"wire", "wire/wirepb", "cfs"}, "the leader and its clients share one encoding of changes to the map"},
	{"client/internal/metacache", []string{"internal/twogen", "internal/planted", "cfs"}, "the cache does no I/O and reads no clock"},
	{"client/internal/dirty", []string{"internal/ops", "perm", "cfs"}, "write-back decides without a lock, a clock or I/O"},
	{"client/internal/snapcache", []string{"client/internal/ctxsync", "cfs"}, "the cache sends queries through a function, and knows no lease"},
	{"client/internal/prefetch", []string{"client/internal/metacache", "internal/twogen", "cfs"}, "prediction does no I/O and reads no clock"},
	{"client/internal/bufpool", []string{"cfs"}, "the allocator knows nothing of what its buffers hold"},
	{"client/internal/stripeio", []string{"client/internal/bufpool", "client/internal/ctxsync", "wire", "wire/wirepb", "ec", "iopath", "cfs"}, "stripe I/O needs the cluster map and connections, and no metadata"},
	{"internal/backup", []string{"wire/wirepb", "internal/durable", "internal/units", "internal/masterkey", "internal/hostfs", "cfs"}, "the leader writes the file, and cfs admin and the servers' schedule fetch it"},
	{"internal/verify/linear", []string{"client", "internal/chanlock", "cfs"}, "test/linear and cfs-dev share one workload and its models"},
	{"internal/verify/nemesis", nil, "the fault schedule knows no kind of cluster: adapters supply the faults"},
	{"internal/verify/nfsclient", []string{"internal/xdr"}, "one NFSv3 client tests the gateway and measures it and its peers"},
	{"internal/verify/smb2client", nil, "smbclient cannot time single requests, hold locks or clone"},
	{"internal/verify/posixcheck", []string{"cfs"}, "the cluster tests and cfs-dev run the same checks"},
	{"internal/verify/fsx", []string{"internal/verify/posixcheck", "cfs"}, "the cluster tests and cfs-dev run the same exerciser"},
	{"internal/ops", []string{"internal/use", "cfs"}, "clients, the leader and the state machine share one table of operations"},
	{"internal/loss", []string{"wire/wirepb", "internal/boottime", "internal/invariants", "internal/printable", "cfs"}, "a client and its front end share one ledger, and servers and the status its report"},
	{"internal/report", []string{"internal/printable"}, "the commands, the gate and cfs-dev share their output formats"},
	{"internal/scrape", []string{"wire", "pki", "internal/version", "cfs"}, "the metrics port, which servers and mounts have, and the demo and perf read"},
}

// pureDirs may import internal/invariants only if their row lists it.
var pureDirs = []string{"cfs", "wire/wirepb", "internal"}

// module from outside: the packages that may import it. A module that is not
// listed may not be imported: a dependency is a decision.
type module struct {
	path string   // a prefix of import paths
	by   []string // directories, with all below them; cmd may import any listed module
	why  string
}

// moduleTable is checked in order; the first path that fits decides.
var moduleTable = []module{
	{"go.etcd.io/raft/v3", []string{"raftmeta"}, "consensus stays behind raftmeta"},
	{"github.com/cockroachdb/pebble/v2", []string{"raftmeta/kv", "internal/sim/simfs"}, "the KV stays behind one small interface"},
	{"github.com/tidwall/btree", []string{"raftmeta/kv", "nvme"}, "ordered indexes in memory"},
	{"github.com/hanwen/go-fuse/v2", []string{"fuse", "internal/fusehost", "internal/sim/simkernel", "deploy/internal/suite"}, "the kernel's protocol stays in fuse and its model; cfs-dev runs posixtest"},
	{"github.com/klauspost/reedsolomon", []string{"ec"}, "coding stays in ec"},
	{"github.com/klauspost/cpuid/v2", []string{"ec"}, "selects the checksum instructions"},
	{"github.com/iceber/iouring-go", []string{"iopath"}, "the reference engine stays behind iopath.Engine"},
	{"github.com/cilium/ebpf", []string{"bpf"}, "loading programs stays in bpf"},
	{"github.com/versity/versitygw", []string{"gateway/s3"}, "S3 signatures, policies and XML; only cfs-s3 links it"},
	{"github.com/gofiber/fiber/v3", []string{"gateway/s3"}, "versitygw's router, which its middleware API exposes"},
	{"github.com/valyala/fasthttp", []string{"gateway/s3"}, "versitygw's HTTP server"},
	{"github.com/aws", []string{"gateway/s3", "deploy/internal/aws"}, "versitygw's Backend takes the AWS SDK's request types; only cfs-dev calls AWS"},
	{"github.com/minio/crc64nvme", []string{"gateway/s3"}, "the default S3 checksum, with SIMD"},
	{"github.com/cespare/xxhash/v2", []string{"gateway/s3", "fuse/internal/passthrough"}, "an S3 checksum algorithm, and block hashes that outlive a mount's daemon"},
	{"github.com/zeebo/xxh3", []string{"gateway/s3"}, "two S3 checksum algorithms"},
	{"github.com/duckdb/duckdb-go/v2", nil, "the SQL engine needs cgo; only cfs-query links it"},
	{"github.com/container-storage-interface/spec", nil, "the CSI services; only cfs-csi links them"},
	{"k8s.io/kubelet", nil, "a node plugin's registration; only cfs-csi links it"},
	{"github.com/parquet-go/parquet-go", []string{"mgmt"}, "the index is Parquet, written without cgo"},
	{"go.opentelemetry.io/proto/otlp", []string{"node/internal/otlp"}, "the messages of the trace export"},
	{"golang.org/x/net", []string{"node/internal/otlp"}, "the syntax of HTTP headers"},
	{"golang.org/x/crypto", []string{"internal/verify/smb2client", "deploy/internal/aws", "deploy/internal/sshhost"}, "MD4 for NTLM, and the SSH client of cfs-dev"},
	{"github.com/getkin/kin-openapi", nil, "for tests"},
	{"github.com/cockroachdb/datadriven", nil, "for tests"},
	{"github.com/anishathalye/porcupine", []string{"internal/verify/linear"}, "the linearizability checker"},
	{"github.com/aclements/go-moremath", []string{"perf"}, "the test by which benchstat tells a change from chance"},
	{"github.com/spf13/cobra", nil, "command lines belong to cmd"},
	{"github.com/spf13/pflag", nil, "command lines belong to cmd"},
	{"github.com/BurntSushi/toml", nil, "configuration files belong to cmd"},
	{"github.com/coreos/go-systemd/v22", nil, "the service manager talks to a command"},
	{"github.com/pkg/profile", nil, "profiling flags belong to cmd"},
	{"github.com/moby/sys/mountinfo", []string{"internal/mountinfo"}, "the mount table is parsed in one place"},
	{"github.com/prometheus/procfs", []string{"fuse", "cluster", "perf", "bpf", "internal/sysmem"}, "parsers for the files in /proc"},
	{"github.com/prometheus", []string{"replication", "wire", "store", "raftmeta", "client", "node", "cluster", "perf", "fuse", "gateway", "mgmt", "internal/scrape"}, "services and front ends count; mechanisms return their numbers"},
	{"google.golang.org/protobuf", []string{"admin", "replication", "wire", "raftmeta", "store", "client", "node", "cluster", "internal/mapdelta", "internal/testkit/testcluster"}, "protobuf is for the wire: state and disk formats are fixed little-endian, and the machine takes Go structs"},
	{"google.golang.org/grpc", []string{"replication/conduit", "replication/internal/relay"}, "gRPC stays between a site and the conduit"},
	{"golang.org/x/sys", []string{"internal/sim/simkernel", "iopath", "nvme", "wire", "raftmeta", "client", "fuse", "gateway", "node", "cluster", "perf", "bpf", "mgmt", "deploy", "internal/boottime", "internal/ceiling", "internal/verify/fsx", "internal/verify/linear", "internal/verify/posixcheck", "internal/rawdisk", "internal/fusermount", "internal/testkit/seccomptest", "internal/mountkeep", "internal/takeover"}, "system calls belong to what does I/O"},
	{"golang.org/x/time", []string{"replication", "store", "client", "fuse", "gateway", "mgmt"}, "rate limits for background I/O and log messages"},
	{"golang.org/x/sync", []string{"internal/sim/simkernel", "admin", "wire", "store", "raftmeta", "client", "fuse", "gateway", "node", "cluster", "perf", "replication", "mgmt", "deploy", "internal/ceiling"}, "concurrency belongs to what does I/O"},
}

// importsAllowed holds importTable.
func importsAllowed(p *Package) []Violation {
	r := rowOf(p.Dir)
	if r == nil {
		return []Violation{{Path: p.Dir, Rule: "imports", Text: "has no row in the import table: say in internal/tidy/imports.go what it may import, and why"}}
	}
	var found []Violation
	for _, f := range p.Files {
		if f.Test {
			continue
		}
		for _, spec := range f.AST.Imports {
			target, ours := strings.CutPrefix(importPath(spec.Path.Value), Module+"/")
			if ours && !mayImport(r, p.Dir, target) && !p.mayImportLeaf(target) {
				found = append(found, p.at(spec.Pos(), "imports", "%s may not import %s: %s", p.Dir, target, r.why))
			}
		}
	}
	return found
}

// rowOf is the row of a directory, nil for none.
func rowOf(dir string) *row {
	var best *row
	for i := range importTable {
		r := &importTable[i]
		if within(dir, r.dir) && (best == nil || len(r.dir) > len(best.dir)) {
			best = r
		}
	}
	return best
}

// mayImport applies row r to the import of target from dir.
func mayImport(r *row, dir, target string) bool {
	if within(target, "cmd") && !within(dir, "cmd") {
		return false
	}
	if target == "internal/ctxtime" || target == "internal/testkit" {
		// These are leaves. commandsWithoutTestCode keeps the test kit out of the product.
		return dir != "cfs" && !withinAny(dir, pureMachines)
	}
	if target == "internal/invariants" {
		return slices.Contains(r.may, target) ||
			!slices.ContainsFunc(pureDirs, func(pure string) bool { return within(dir, pure) })
	}
	if rowOf(target) == r && r.dir != "internal" {
		return true
	}
	return slices.ContainsFunc(r.may, func(allowed string) bool {
		if tree, all := strings.CutSuffix(allowed, "..."); all {
			return strings.HasPrefix(target+"/", tree)
		}
		return target == allowed
	})
}

// modulesAllowed holds moduleTable, and that nothing needs cgo.
func modulesAllowed(p *Package) []Violation {
	var found []Violation
	for _, f := range p.code() {
		for _, spec := range f.AST.Imports {
			if why := barred(p, importPath(spec.Path.Value)); why != "" {
				found = append(found, p.at(spec.Pos(), "modules", "%s may not import %s: %s", p.Dir, spec.Path.Value, why))
			}
		}
	}
	return found
}

// barred is why p may not import path from outside this module; "" if it may.
func barred(p *Package, path string) string {
	if path == "C" {
		if p.Dir == "cmd/cfs-query" { // It links DuckDB.
			return ""
		}
		return "CGO_ENABLED=0 builds everything"
	}
	first, _, _ := strings.Cut(path, "/")
	if path == Module || strings.HasPrefix(path, Module+"/") || !strings.Contains(first, ".") {
		return ""
	}
	for _, m := range moduleTable {
		if !within(path, m.path) {
			continue
		}
		if withinAny(p.Dir, pureMachines) {
			return "it imports cfs and the standard library alone"
		}
		allowed := p.command() || within(p.Dir, "test") ||
			withinAny(p.Dir, m.by)
		if allowed {
			return ""
		}
		return fmt.Sprintf("%s (allowed in: %s)", m.why, strings.Join(append(slices.Clone(m.by), "cmd"), " "))
	}
	return "a new dependency is a decision: add it to internal/tidy/imports.go with its reason"
}

// importPath is the unquoted path of an import declaration.
func importPath(quoted string) string {
	path, err := strconv.Unquote(quoted)
	if err != nil {
		return quoted
	}
	return path
}
