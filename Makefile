# ClaudeFS. Bare `make` prints the targets; every target fails if any of its steps does.

SHELL       := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS   += --no-print-directory

GO ?= go
# Without the checkout's path in its keys, Go's build cache also serves a new clone.
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS 2>/dev/null)) -trimpath
# Inputs for each fuzz target. FUZZTIME, if set, selects a count that takes about that many seconds in all.
FUZZCOUNT ?= $(if $(FUZZTIME),$$(($(FUZZTIME:s=) * 150)),1000)
# The benchmarks of `make bench`, as a regular expression.
BENCH ?= .
# The benchmarks of `make gate`, separated by commas. The default is all.
GATE  ?=
# More flags for `cfs-perf gate`. CI passes --relaxed.
GATE_FLAGS ?=
# A commit whose programs `make costs` builds and measures, instead of those of this tree.
RELEASE ?=
# More flags for the `cfs-perf peers` of `make figures`, such as --rounds 5.
FIGURES_FLAGS ?=
# The packages of `make bench` and of the targets that use RUNNER.
PKG   ?= ./...
# DEMO=long runs every step of the demo, and DEMO=short does so with a smaller tree and file.
DEMO  ?=
# ACCEPTANCE=short uses the shortest faults and workloads that each test allows, and leaves out the
# exhaustive tests and the suites that need a virtual machine, cfs-dev or other programs' clients.
ACCEPTANCE ?=
# What `make test-restricted` removes: root, fuse, io_uring or all. Each word is one run. The runs as
# root come first, because only they add to the build cache.
RESTRICT ?= io_uring fuse root all
# The architectures that `make package` builds for.
ARCHES ?= amd64 arm64
# Where `make kubernetes` keeps its programs and images.
KUBERNETES_DIR ?= bin/kubernetes
# The Debian release of `make smb-chroot`.
DEBIAN_SUITE ?= trixie
# Where `make install-smb` puts the Samba module: the directory that smbd reports, or else Debian's.
SAMBA_VFS_DIR ?= $(or $(shell PATH=$$PATH:/usr/sbin; smbd -b 2>/dev/null | sed -n 's/^ *MODULESDIR: //p'),/usr/lib/$(shell gcc -print-multiarch)/samba)/vfs

# Packages that are tested at once. This is more than two cores' worth because many tests wait on timers.
JOBS       ?= 4
# The harness's flags for ACCEPTANCE=short. The long tests use about two thirds of their CPU budget,
# so they get one core more than the machine has.
SHORT_FAULTS = -stress.time 10s -fsx.ops 400 -test.parallel $(shell nproc | awk '{print $$1 + 1}')
# The reference I/O engine links with this only.
REFERENCE  := -tags iouringgo -ldflags=-checklinkname=0
# `make sim` replays SEED, or else searches SIM_SEEDS seeds from SIM_FIRST.
SEED       ?=
SIM_SEEDS  ?= 100
SIM_FIRST  ?= $(shell date +%s)000
SIM_FLAGS  ?=
# How many random histories of two sites `make soak` checks.
SITE_SEEDS ?= 50000
# How many crashes of a device's log `make soak` survives.
SEEDS      ?= 10000
# How long each run of the linearizability tests takes; there are RUNS for each kind of fault.
SOAK       ?= 30s
RUNS       ?= 10
# How often `make compare` runs the gate of each side.
TURNS      ?= 3
# How long it keeps each kind of fault up, in a cluster whose every acknowledged byte is checked.
CHAOS      ?= 2m
# The number of runs of 60 s in `make dev-chaos`.
CHAOS_RUNS ?= 20
# How many operations `make fsx` does on one file in each of its settings, and how many of a night's soak.
FSX_OPS      ?= 100000
SOAK_FSX_OPS ?= 2000000
# How long `make soak` runs fsx on a two-site cluster of cfs-dev.
SOAK_FSX_TIME ?= 1h
# How many system calls it holds against ext4's answers.
CALLS      ?= 200000
# How long two mounts work in the same directories.
STRESS     ?= 60m
# How many files a mount makes and walks within its memory, and how many a large directory has.
TREE_FILES ?= 1000000
# How many operations of the namespace it holds against the model.
MODEL_OPS  ?= 1000000

# The dashboard's npm package, and a file that npm writes when it has installed the dependencies.
WEB      := mgmt/internal/ui/web
WEB_DEPS := $(WEB)/node_modules/.package-lock.json

# Tests do not vet, as `make lint` does. -count=1 because whole-cluster tests exec
# binaries that Go's cache of test results does not see. Without the debugger's tables they link sooner.
# CFS_NO_CONFIG keeps the machine's settings out of the commands that tests run.
TEST := CFS_NO_CONFIG=1 $(GO) test -vet=off -count=1 -ldflags='-s -w'
# RUNNER runs suites of tests, which it derives from the sources.
RUNNER = CGO_ENABLED=0 $(GO) run ./test/internal/runner -go '$(GO)' -jobs $(JOBS) -packages '$(PKG)'
# PACKAGING_TOOLS downloads and builds the tools of `make package` for test/install, which has no network.
PACKAGING_TOOLS = for tool in nfpm go-licenses; do CGO_ENABLED=0 $(GO) tool -modfile=packaging/tools.mod -n $$tool >/dev/null; done

.PHONY: help
help:
	@awk -F ':.*## ' '/^##@ / {printf "%s%s\n", groups++ ? "\n" : "", substr($$0, 5)} \
	  /^[a-z0-9-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo
	@echo "Variables"
	@echo "  PKG=./ec      packages to test or benchmark    DEMO=long         a longer demo"
	@echo "  BENCH=regexp  benchmarks to run                ACCEPTANCE=short  the acceptance tests of CI"
	@echo "  FUZZCOUNT=N   inputs for each fuzz target      GATE=counts,meta  benchmarks of the gate"

##@ Main targets

.PHONY: build
build: ## build all commands into bin/; cfs-query only if a C++ toolchain is installed
	CGO_ENABLED=0 $(GO) build -o bin/ ./cmd/...
	@hack/build-query.sh || (($$? == 3))

.PHONY: demo
demo: ## start three servers on this machine, use them, kill the leader and verify the data
	@hack/deps.sh demo $(DEMO)
	CGO_ENABLED=0 $(GO) build -o bin/ ./cmd/cfs
	bin/cfs demo $(addprefix --,$(filter short long,$(DEMO)))

.PHONY: test
test: ## test the core, some simulated failures and, as root, a mounted cluster; or the packages PKG
ifeq ($(origin PKG),file)
	@hack/deps.sh go
	@$(RUNNER) quick
else
	@hack/deps.sh test
	@$(RUNNER) units clusters build
endif

.PHONY: test-all
test-all: ## run all unit tests and the quick cluster tests; those that mount need root
	@hack/deps.sh test
	@$(RUNNER) units clusters

.PHONY: sim
sim: ## search for bugs in simulated clusters; SEED=N replays one run with its log
ifeq ($(SEED),)
	@hack/sim.sh -test.v -test.run '^TestSearch$$' -sim.seed $(SIM_FIRST) -sim.seeds $(SIM_SEEDS) $(SIM_FLAGS)
else
	@SIM_LOG=$(or $(SIM_LOG),1) GOMAXPROCS=1 hack/sim.sh -test.run '^TestSeed$$' -sim.seed $(SEED) $(SIM_FLAGS)
endif

.PHONY: package
package: ## build deb, rpm and tar packages for ARCHES into dist/, with checksums
	hack/package.sh $(ARCHES)

.PHONY: image
image: ## build the Kubernetes driver's OCI image into dist/, without Docker; IMAGE=NAME:TAG names it
	hack/image.sh dist/claudefs-image.tar $(IMAGE)
	@hack/checksums.sh

.PHONY: clean
clean: ## remove build outputs
	rm -rf bin dist $(WEB)/node_modules

##@ Checks of .ci/run, after make test

.PHONY: lint
lint: deps $(WEB_DEPS) ## go vet, staticcheck and shellcheck on the files added since the first release; checks of the build and the dashboard (needs Node.js 26)
	@echo "== lint"
	@hack/lint.sh
	@CGO_ENABLED=0 $(GO) tool -modfile=hack/actionlint.mod actionlint .github/workflows/*.yml
	@echo "== generated code, exported API, use from another module"
	@$(RUNNER) -packages ./... build
	@$(MAKE) check-smb
	@echo "== dashboard: bundle, tsc, eslint, prettier"
	@cd $(WEB) && npm run -s check

.PHONY: dashboard-test
dashboard-test: $(WEB_DEPS) ## run the dashboard's unit tests (needs Node.js 26)
	cd $(WEB) && npm -s test

.PHONY: race
race: ## test the libraries that have goroutines or locks under the race detector
	@hack/deps.sh test
	@echo "== the race detector"
	@$(RUNNER) race

.PHONY: test-rest
test-rest: ## run the tests that make test-all adds to make test
	@hack/deps.sh test
	@$(RUNNER) rest

.PHONY: acceptance
acceptance: deps build ## the long tests: rolling upgrade, faults, linearizability, device crashes, NVMe and older kernels in a VM
	@$(MAKE) faults $(if $(filter short,$(ACCEPTANCE)),,test-restricted log devices dev-test race-slow sim-check takeovers scale-clients scale-namespace s3-clients patience backup-test smbtorture smb-client smb-chroot aws-test churn)

.PHONY: gate
gate: deps build ## measure against perf/targets/ci: fail on a missed limit or floor, print each missed target
	bin/cfs-perf gate --profile ci $(if $(GATE),--bench $(GATE)) $(GATE_FLAGS)

##@ Known vulnerabilities (these query public databases)

.PHONY: govulncheck
govulncheck: ## report vulnerable code that the Go packages reach, in modules and in the standard library
	@hack/deps.sh test
	tool=$$(CGO_ENABLED=0 $(GO) tool -modfile=hack/govulncheck.mod -n govulncheck); CGO_ENABLED=1 "$$tool" $(PKG)

.PHONY: npm-audit
npm-audit: ## report vulnerable npm packages in the dashboard's bundle (needs Node.js 26)
	@hack/deps.sh dashboard
	cd $(WEB) && npm audit --omit=dev

##@ Building and dependencies

.PHONY: smb
smb: ## build the Samba module bin/claudefs.so for the installed Samba (or for the tree SAMBA_SOURCE)
	@$(if $(SAMBA_SOURCE),,hack/deps.sh smb-build)
	hack/build-smb.sh

.PHONY: install-smb
install-smb: smb ## install the Samba module and its manual page (as root; DESTDIR and SAMBA_VFS_DIR apply)
	install -D -m 644 -t "$(DESTDIR)$(SAMBA_VFS_DIR)" bin/claudefs.so
	install -D -m 644 -t "$(DESTDIR)/usr/local/share/man/man8" gateway/smb/vfs_claudefs.8

.PHONY: generate
generate: dashboard ## regenerate the committed generated code, including eBPF programs (installs clang)
	@hack/deps.sh generate
	hack/generate.sh .
	hack/generate-bpf.sh

.PHONY: record
record: deps ## record the unreleased feature level for test/compat, plain and encrypted (as root)
	test/compat/record.sh

.PHONY: dashboard
dashboard: $(WEB_DEPS) ## format the dashboard's source and rebuild its committed bundle (needs Node.js 26)
	cd $(WEB) && npm run -s format && npm run -s build

.PHONY: deps
deps: ## install missing Debian packages for the build, the tests and the demo
	@hack/deps.sh

$(WEB_DEPS): $(WEB)/package-lock.json
	@hack/deps.sh dashboard
	cd $(WEB) && npm ci --include=dev --prefer-offline

.PHONY: deps-browser
deps-browser: $(WEB_DEPS) ## install Chromium and the npm packages for the dashboard's browser test (needs Node.js 26)
	@hack/deps.sh browser

.PHONY: deps-vm
deps-vm: ## install QEMU and unpack the guest kernels for make vmtest
	@hack/vm-deps.sh

##@ Parts of test-all, lint and acceptance

.PHONY: units
units: ## the first half of make test-all: libraries and commands
	@hack/deps.sh test
	@$(RUNNER) units

.PHONY: clusters
clusters: ## the second half of make test-all: clusters of processes with kernel mounts
	@hack/deps.sh test
	@$(RUNNER) clusters

.PHONY: test-restricted
test-restricted: ## run make test without io_uring, /dev/fuse, root, and all of them and namespaces; RESTRICT=io_uring|fuse|root|all selects one (as root)
	@hack/deps.sh go
	CGO_ENABLED=0 $(GO) list -deps -test ./... >/dev/null # The unprivileged user cannot download modules.
	@for features in $(or $(RESTRICT),$(error test-restricted: RESTRICT is empty)); do \
	  echo "== make test without $$features"; \
	  CGO_ENABLED=0 $(GO) run ./test/internal/restrict -without "$$features" make test; \
	done

.PHONY: check-smb
check-smb: ## run gcc's analyzer on the Samba module, and test its parsers under sanitizers
	@echo "== Samba module: analyzer, parsers"
	@$(if $(SAMBA_SOURCE),,hack/deps.sh smb-build)
	@hack/check-smb.sh

.PHONY: faults
faults: deps deps-browser smb ## the long tests that make test-all skips, including install-test and s3-suite
	@hack/deps.sh smb
	@echo "== long tests"
	$(PACKAGING_TOOLS)
	@$(RUNNER) -harness-args '$(if $(filter short,$(ACCEPTANCE)),$(SHORT_FAULTS),-stress.time 2m -chaos.time 20s)' long

.PHONY: install-test
install-test: deps smb ## test the packages, go install, and the commands of the README and the manual (as root)
	@echo "== installation"
	$(PACKAGING_TOOLS)
	CGO_ENABLED=0 $(TEST) -timeout 30m ./test/install

.PHONY: s3-suite
s3-suite: ## run versitygw's test suite against the S3 gateway
	@echo "== versitygw's S3 tests"
	CGO_ENABLED=0 $(TEST) -v -timeout 15m ./test/s3suite

.PHONY: log
log: ## test the device log, with its crashes and corruption, under invariant checks
	@echo "== device log crashes and corruption"
	CGO_ENABLED=0 $(TEST) -tags invariants -timeout 10m ./nvme

.PHONY: devices
devices: deps-vm ## test the reference I/O engine, and NVMe devices and older kernels in a virtual machine
	@echo "== the reference I/O engine, under the same suite"
	CGO_ENABLED=0 $(TEST) -timeout 2m $(REFERENCE) -run 'IouringGo' ./iopath
	CGO_ENABLED=0 $(GO) build $(REFERENCE) -o /dev/null ./cmd/cfs-perf
	@echo "== NVMe devices and older kernels, in a virtual machine"
	@hack/vm-test.sh

.PHONY: vmtest
vmtest: ## test NVMe devices, sync(2), two mounts on Linux 5.10, 6.1 and 6.12, and the NFS client in a virtual machine (make deps-vm installs it)
	@hack/vm-test.sh

.PHONY: dev-test
dev-test: deps build smb ## test cfs-dev on local clusters: up, the short suites, repairs, a budget stop and down (as root)
	@hack/deps.sh smb
	@echo "== cfs-dev"
	cd test/dev && CGO_ENABLED=0 $(TEST) -v -timeout 30m $(if $(filter short,$(ACCEPTANCE)),-run '^TestUpTestDown$$') -args -dev.bin "$(CURDIR)/bin" -dev.planted

.PHONY: race-slow
race-slow: deps ## the race detector on the slow packages and tests that make race leaves out
	@echo "== the race detector, slow packages and tests"
	@$(RUNNER) race-slow

.PHONY: takeovers
takeovers: deps ## replace a mount's daemon 100 times under fsx and a lock holder, with and without passthrough (as root)
	@echo "== takeovers"
	cd test/mount && CGO_ENABLED=0 $(TEST) -v -timeout 30m -run '^TestTakeoverUnderLoad$$' -args -takeover.count 100

.PHONY: scale-clients
scale-clients: deps ## run 2,000 library clients through a change of leader, and report their cost to the leader (as root)
	@echo "== 2,000 clients"
	cd test/faults && CGO_ENABLED=0 $(TEST) -v -timeout 15m -run '^TestScaleClients$$' -args -scale.clients 2000

.PHONY: farm
farm: deps ## simulate 100 servers of 12 drives of 30 TB with 1,000 clients, and compare the leader's costs with a tenth of that (needs 16 GiB)
	@echo "== a drive of 30 TB"
	cd nvme && CGO_ENABLED=0 $(TEST) -v -run '^TestLargeDrive$$'
	@echo "== a farm"
	cd test/farm && CGO_ENABLED=0 $(TEST) -v -timeout 30m -run '^TestFarm$$' -args -farm

.PHONY: scale-namespace
scale-namespace: deps build ## compare lookups among 10,000,000 inodes with an empty namespace (needs an idle machine with 23 GiB of memory)
	@echo "== 10,000,000 inodes"
	bin/cfs-perf gate --profile scale

# This installs current S3 clients into bin/s3-clients, or else skips the rest of its command.
S3_CLIENTS = command -v micromamba >/dev/null || { echo "skipped: micromamba is not installed, and Debian's clients are too old"; exit 0; }; \
  bin/s3-clients/bin/python -c 'import pyarrow, s3fs' 2>/dev/null || micromamba create -q -y -p "$(CURDIR)/bin/s3-clients" --override-channels -c conda-forge awscli boto3 rclone pyarrow 's3fs>=2024'

.PHONY: s3-clients
s3-clients: deps ## run awscli, boto3, rclone, pyarrow and s3fs from conda-forge against the S3 gateway (as root; skipped without micromamba)
	@echo "== S3 clients"
	@$(S3_CLIENTS); \
	  cd test/s3 && CGO_ENABLED=0 $(TEST) -v -timeout 30m -run '^TestS3Clients$$' -args -s3.clients "$(CURDIR)/bin/s3-clients/bin"

.PHONY: patience
patience: deps deps-vm smb ## check the manual's table of outages and overload with the real client of every front end (as root; needs micromamba)
	@hack/deps.sh smb
	@echo "== clients in outages and under overload"
	@$(S3_CLIENTS); \
	  cd test/clients && CGO_ENABLED=0 $(TEST) -v -timeout 30m -args -patience.kernel $(firstword $(CFS_VM_KERNELS) 6.1) -patience.python "$(CURDIR)/bin/s3-clients/bin/python"

.PHONY: backup-test
backup-test: deps ## destroy a cluster and restore it from a bucket with the program RESTIC, or else conda-forge's restic (as root)
	@echo "== backups with restic"
	@restic=$(or $(RESTIC),"$(CURDIR)/bin/restic/bin/restic"); \
	  if [[ -z "$(RESTIC)" && ! -x $$restic ]]; then \
	    command -v micromamba >/dev/null || { echo "skipped: install micromamba, or set RESTIC to restic 0.18 or later"; exit 0; }; \
	    micromamba create -q -y -p "$(CURDIR)/bin/restic" --override-channels -c conda-forge 'restic>=0.18'; \
	  fi; \
	  cd test/admin && CGO_ENABLED=0 $(TEST) -v -timeout 30m -run '^TestFileBackup' -args -backup.restic "$$restic"

.PHONY: smbtorture
smbtorture: ## run Samba's smbtorture on a mount with the module, and compare with a local directory (as root)
	@hack/deps.sh smbtorture
	@echo "== smbtorture"
	cd test/smb && CGO_ENABLED=0 $(TEST) -v -timeout 30m -run '^TestSMBTorture$$' -args -smb.torture

.PHONY: smb-chroot
smb-chroot: ## test the Samba module in a chroot of DEBIAN_SUITE, by default with Debian 13's Samba 4.22 (as root)
	@echo "== the Samba of Debian $(DEBIAN_SUITE)"
	$(GO) list -deps -test ./cmd/cfs ./test/smb >/dev/null # The chroot does not download modules.
	hack/samba-chroot.sh $(DEBIAN_SUITE) make check-smb smbtorture
	hack/samba-chroot.sh $(DEBIAN_SUITE) env CGO_ENABLED=0 $(TEST) -timeout 15m -run '^TestSMB$$' ./test/smb

.PHONY: smb-client
smb-client: deps-vm ## test the CIFS client of Linux against the Samba module, in a virtual machine (as root)
	@hack/deps.sh smb
	@echo "== the CIFS client of Linux"
	cd test/smb && CGO_ENABLED=0 $(TEST) -v -timeout 20m -run '^TestSMBLinuxClient$$' -args -smb.kernel $(firstword $(CFS_VM_KERNELS) 6.1)

.PHONY: aws-test
aws-test: deps build smb ## test cfs-dev's AWS provider against moto, cloud-init, sshd and systemd (as root; moto needs micromamba)
	@hack/deps.sh smb
	@echo "== the AWS provider"
	@hack/aws-test.sh

.PHONY: sim-check
sim-check: ## check that the simulator finds planted faults and repeats its seeds; 50 clients share 10 Mbit/s
	@hack/sim.sh -test.v -test.run '^Test(SearchFindsPlantedFaults|SeedsRepeat|S3Gateway.*)$$' -sim.seeds 50
	CGO_ENABLED=0 $(TEST) -v -run '^TestManyClientsShareOneLink$$' ./test/sim -sim.megabits 10
	CGO_ENABLED=0 $(TEST) -v -run '^Test(RebuildScalesWithDrives|SlowReadersDoNotStarveOthers|LargeClientFillsFastLink|ManyWritersFillWholeStripes)$$' ./test/sim -sim.stripes 48 -sim.readers 100

.PHONY: churn
churn: ## simulate 2,000 outages and 100 replaced devices against the placement planner
	@echo "== placement under churn"
	cd internal/placement && CGO_ENABLED=0 $(TEST) -v -timeout 20m -run '^TestChurn' -args -churn 2000

##@ Long runs and conformance suites

.PHONY: soak
soak: deps build ## long runs: device log crashes (SEEDS), the namespace model (MODEL_OPS), the two-site model (SITE_SEEDS), linearizability (RUNS, SOAK), cluster faults (CHAOS) and fuzzing
	@$(MAKE) sim SIM_SEEDS=500
	@echo "== crashes"
	cd nvme && CGO_ENABLED=0 $(TEST) -timeout 60m -run '^TestCrashes$$' -args -crash.seeds $(SEEDS)
	@echo "== the namespace against its model"
	cd raftmeta/fsm && CGO_ENABLED=0 $(TEST) -timeout 120m -run '^TestModel$$' -args -model.ops $(MODEL_OPS)
	@echo "== two sites against their invariants"
	cd replication/internal/stream && CGO_ENABLED=0 $(TEST) -timeout 120m -run '^TestModel$$' -args -model.seeds $(SITE_SEEDS)
	@echo "== S3, NFS and the SDK against their model"
	cd gateway/s3 && CGO_ENABLED=0 $(TEST) -timeout 60m -run '^TestProtocolsAgainstModel$$' -args -mixed.seeds 200
	@echo "== permissions of all front ends against those of a mount"
	@hack/deps.sh smb
	cd test/permissions && CGO_ENABLED=0 $(TEST) -v -timeout 60m -args -permissions.rounds 1000 -permissions.seed $(SIM_FIRST)
	@echo "== linearizability"
	cd test/linear && CGO_ENABLED=0 $(TEST) -timeout 240m -args -linear.time $(SOAK) -linear.runs $(RUNS)
	@echo "== clusters under faults"
	CGO_ENABLED=0 $(TEST) -timeout 240m -p 1 ./test/faults ./test/sites -args -chaos.time $(CHAOS)
	@$(MAKE) dev-chaos
	@$(MAKE) fsx FSX_OPS=$(SOAK_FSX_OPS)
	@echo "== fsx on two sites"
	@$(MAKE) smb && hack/deps.sh smb
	cd test/dev && CGO_ENABLED=0 $(TEST) -v -timeout 0 -run '^TestFSXSoak$$' -args -dev.bin "$(CURDIR)/bin" -dev.fsx-time $(SOAK_FSX_TIME)
	@echo "== random system calls, compared with a local disk"
	cd test/posix && CGO_ENABLED=0 $(TEST) -timeout 120m -run '^TestLikeALocalDisk$$' -args -local.calls $(CALLS) -chaos.time 60m
	@echo "== two mounts on the same names"
	cd test/posix && CGO_ENABLED=0 $(TEST) -timeout 120m -run '^TestMountsAreCoherent$$' -args -coherence.all
	cd test/faults && CGO_ENABLED=0 $(TEST) -timeout 120m -run '^TestTwoMountsInOnePlace$$' -args -stress.time $(STRESS)
	@echo "== mount memory usage"
	cd test/mount && CGO_ENABLED=0 $(TEST) -timeout 120m -run '^TestMemoryOfAMount$$' -args -tree.files $(TREE_FILES) -chaos.time 30m
	@echo "== NFS gateway memory usage"
	cd test/nfs && CGO_ENABLED=0 $(TEST) -v -timeout 120m -run '^TestNFSWalkMemory$$' -args -tree.files $(TREE_FILES)
	@echo "== large directories"
	cd test/mount && CGO_ENABLED=0 $(TEST) -v -timeout 120m -run '^TestLargeDirectory$$' -args -dir.files 100000,$(TREE_FILES) -chaos.time 60m
	@$(MAKE) fuzz FUZZCOUNT=100000

.PHONY: fuzz
fuzz: ## fuzz every target with FUZZCOUNT inputs
	@echo "== fuzzing"
	@CGO_ENABLED=0 hack/fuzz.sh $(FUZZCOUNT)

.PHONY: dev-chaos
dev-chaos: deps build ## run the chaos suite on a local cluster: CHAOS_RUNS runs of 60 s, and one of 300 s (as root)
	@echo "== cfs-dev test chaos"
	cd test/dev && CGO_ENABLED=0 $(TEST) -v -timeout 0 -run '^TestChaosSoak$$' -args -dev.bin "$(CURDIR)/bin" -dev.chaos-runs $(CHAOS_RUNS)

.PHONY: fsx
fsx: deps ## run FSX_OPS random operations on a file, through one and two mounts, over both transports (as root)
	@echo "== random operations on a file, through one and two mounts"
	cd test/posix && CGO_ENABLED=0 $(TEST) -v -timeout 24h -run '^TestFSX$$' -args -fsx.ops $(FSX_OPS) -chaos.time 12h

.PHONY: posix
posix: deps ## run go-fuse's posixtest, fio --verify and this project's POSIX tests over both transports (as root)
	cd test/posix && CGO_ENABLED=0 $(TEST) -v -timeout 12m -run '^Test(Posix|FioVerify|Semantics|LikeALocalDisk)$$'

.PHONY: programs
programs: deps build ## install and run git, go, sqlite, tar, rsync, dpkg, dbench and PostgreSQL in a mount (as root)
	@hack/deps.sh programs
	@hack/realprograms.sh $(PROGRAMS)

.PHONY: pjdfstest
pjdfstest: deps build ## run pjdfstest from the source directory PJDFSTEST, over both transports (as root)
	@hack/pjdfstest.sh "$(or $(PJDFSTEST),$(error pjdfstest: set PJDFSTEST to the directory of the suite))"

.PHONY: xfstests
xfstests: deps build ## run xfstests, built in the directory XFSTESTS, on two mounts (as root); select with TESTS="generic/001 -g quick"
	@hack/xfstests.sh "$(or $(XFSTESTS),$(error xfstests: set XFSTESTS to the directory of the suite))" $(TESTS)

.PHONY: pynfs
pynfs: deps build ## run the NFSv4.1 and 4.2 tests of pynfs, built in the directory PYNFS, against a gateway (as root)
	@hack/pynfs.sh "$(or $(PYNFS),$(error pynfs: set PYNFS to the directory of the suite))" $(TESTS)

.PHONY: connectathon
connectathon: deps deps-vm ## run Connectathon, built in the directory CTHON, over NFSv3, NFSv4.1 and pNFS in a virtual machine (as root)
	cd test/nfs && CGO_ENABLED=0 $(TEST) -v -timeout 60m -run '^TestNFSLinuxClient$$' -args -nfs.kernel $(firstword $(CFS_VM_KERNELS) 6.1) \
	  -nfs.cthon "$(abspath $(or $(CTHON),$(error connectathon: set CTHON to the directory of the suite)))"

.PHONY: kubernetes
kubernetes: ## test the Helm chart on a one-node Kubernetes in private namespaces (as root; needs micromamba and cgroups v1)
	hack/kubernetes-deps.sh $(KUBERNETES_DIR)
	hack/image.sh $(KUBERNETES_DIR)/images/claudefs.tar localhost/claudefs:test
	cd test/kubernetes && CGO_ENABLED=0 $(TEST) -v -timeout 90m -run '^TestKubernetes$$' -args -kubernetes.deps $(abspath $(KUBERNETES_DIR))

.PHONY: s3-tests
s3-tests: deps build ## run ceph/s3-tests from the directory S3TESTS against an S3 gateway (as root)
	@hack/s3-tests.sh "$(or $(S3TESTS),$(error s3-tests: set S3TESTS to the directory of the suite))" $(TESTS)

##@ Performance

.PHONY: bench
bench: ## run the Go benchmarks, with output for benchstat
	CGO_ENABLED=0 $(GO) test -vet=off -run '^$$' -bench '$(BENCH)' -benchmem -timeout 30m $(PKG)

.PHONY: compare
compare: deps ## compare performance with the commit BASE in TURNS alternating gate runs (TARGETS=dir selects other targets)
	@TURNS=$(TURNS) hack/compare.sh "$(or $(BASE),$(error compare: set BASE to the commit to compare with))" $(TARGETS)

.PHONY: costs
costs: ## check the table of costs for every front end (as root); RELEASE=commit measures that release's programs
	CGO_ENABLED=0 $(GO) build -o bin/ ./cmd/cfs-perf $(if $(RELEASE),,./cmd/cfs ./cmd/cfs-s3)
	$(if $(RELEASE),hack/release-build.sh bin/release/$(RELEASE) $(RELEASE) cfs cfs-s3)
	bin/cfs-perf gate --bench costs --cfs bin$(if $(RELEASE),/release/$(RELEASE)) $(GATE_FLAGS)

.PHONY: figures
figures: deps ## measure the published figures, and regenerate their tables; FIGURES=io-uring measures the cost of lacking it (as root, on an idle machine; TRIAL=1 publishes nothing)
	CGO_ENABLED=0 $(GO) build -o bin/ ./cmd/cfs ./cmd/cfs-perf ./test/internal/restrict
	@hack/figures.sh $(FIGURES_FLAGS)

.PHONY: benchmarks
benchmarks: deps build smb ## measure the single layers into bin/benchmarks; BENCHMARKS=names selects some (as root, on an idle machine)
	@hack/deps.sh smb
	@# The measurements run without a network, so this downloads what they need.
	CGO_ENABLED=0 $(GO) list -deps -test ./... >/dev/null
	CGO_ENABLED=0 GOBIN=$(CURDIR)/bin $(GO) install "$$($(GO) list -m -f '{{.Path}}/cmd/versitygw@{{.Version}}' github.com/versity/versitygw)"
	@hack/benchmarks.sh $(BENCHMARKS)

.PHONY: pictures
pictures: deps-browser ## take the published dashboard picture and flame graph under load (as root, on an idle machine; TRIAL=1 publishes nothing)
	CGO_ENABLED=0 $(GO) build -o bin/ ./cmd/cfs ./cmd/cfs-perf
	@hack/pictures.sh

.PHONY: planted
planted: deps ## check that the gate detects injected slowdowns and names their layers
	@hack/planted-gate.sh

.PHONY: reference
reference: ## build bin/cfs-perf with the reference I/O engine, for bench io
	CGO_ENABLED=0 $(GO) build $(REFERENCE) -o bin/ ./cmd/cfs-perf
