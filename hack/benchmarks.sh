#!/usr/bin/env bash
# Measures the figures of docs/dev/benchmarks.md, with at least five rounds each, and writes each
# measurement's output to bin/benchmarks/NAME.txt.
#   usage: hack/benchmarks.sh [NAME...]
# Without names it runs them all. TRIAL=1 accepts a busy machine.
set -euo pipefail
# shellcheck source=hack/publish.sh
source "$(dirname "${BASH_SOURCE[0]}")/publish.sh"

results=bin/benchmarks
export CGO_ENABLED=0 AWS_EC2_METADATA_DISABLED=true VERSITYGW=$PWD/bin/versitygw

perf() { bin/cfs-perf "$@" --rounds 5; }
gate() { bin/cfs-perf gate --targets "$results/targets" --bench "$1"; }
gobench() { go test "$1" -run '^$' -count 5 -bench "${@:2}"; }
gotest() { go test "$1" -v -count 5 -run "${@:2}"; }

# Each row has a name and a command.
table='
disk          perf fio --dir /var/tmp
ceiling       perf bench ceiling --tls off --file 512MiB --runtime 1500ms
ceiling-tls   perf bench ceiling --tls on --file 512MiB --runtime 1500ms
dataset       perf bench dataset --tls on --file 512MiB
file          gate file
directory     gotest ./test/mount ^TestLargeDirectory$ -args -dir.files 20000
stat          gotest ./test/posix StatsAreTheKernels
passthrough   gobench ./fuse ^Benchmark(Write)?Passthrough$
fuse          perf bench fuse --runtime 500ms
meta          gate meta
meta-tls      perf bench meta --shape create,tls --runtime 1s
apply         gobench ./raftmeta ApplyThread -benchtime 1x
apply-file    gobench ./raftmeta ApplyFile -benchtime 200000x
nfs           hack/bench-nfs.sh --rounds 5 --file 512MiB --runtime 1s
s3            hack/bench-s3.sh --rounds 5 --keys 0 --runtime 1s
smb           perf bench smb --file 512MiB --files 20000 --runtime 1s
components    gate ec,io,log,wire,open,clean,optrace
snapshot      gobench ./raftmeta MillionFiles -benchtime 100x
snapshots     gobench ./raftmeta HundredSnapshots -benchtime 20x
backup        gobench ./raftmeta Backup$ -benchtime 1x
encryption    gobench ./node Encryption -benchtime 3x
replication   gate replication
index         perf bench index --runtime 3s
query         gobench ./mgmt/internal/query Query/uid=0 -benchtime 1x -query.files 1000000
tls           gobench ./wire TLS -benchtime 300ms
'
declare -A commands
names=()
while read -r name command; do
  [[ -n $name ]] || continue
  names+=("$name")
  commands[$name]=$command
done <<<"$table"
for name; do
  [[ -n $name && -n ${commands[$name]:-} ]] || fail "unknown measurement \"$name\": want one of ${names[*]}"
done
(($# == 0)) || names=("$@")

# The gate's own targets take fewer rounds, to fit in continuous integration.
mkdir -p "$results/targets"
for targets in perf/targets/ci/*.json; do
  sed -E 's/"rounds": [1-4]\b/"rounds": 5/' "$targets" >"$results/targets/${targets##*/}"
done

failed=()
for name in "${names[@]}"; do
  read -ra words <<<"${commands[$name]}"
  began=$SECONDS
  "${words[@]}" >"$results/$name.txt" 2>&1 || failed+=("$name")
  echo "$results/$name.txt: $((SECONDS - began)) s"
done
((${#failed[@]} == 0)) || fail "these failed: ${failed[*]}"
