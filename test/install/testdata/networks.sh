#!/usr/bin/env bash
# Runs three servers and a client on hosts with three networks. The caller has
# unshared the mount, network and PID namespaces, so everything ends with this script.
#   usage: networks.sh WORK CFS
set -euo pipefail
work=$1
PATH=$(dirname "$2"):$PATH:/usr/sbin:/sbin
export CFS_NO_CONFIG=1
cd "$work"
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
# The links must be the limit, so the disk must not be slower than they are.
mkdir state
mount -t tmpfs tmpfs state
trap '(($? == 0)) || tail -n 15 ./*.log' EXIT

fail() { echo "FAIL: $*"; exit 1; }
await() {
  local end=$((SECONDS + 40))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "timed out: $*"
    sleep 0.2
  done
}
on() { nsenter "--net=/run/netns/$1" "${@:2}"; }

# host N NETWORK.. gives host N the address 10.8K.0.N on ethK for each network K.
host() {
  ip netns add "$1"
  on "$1" ip link set lo up
  for k in "${@:2}"; do
    ip link add "p$1-$k" up master "br$k" type veth peer name "eth$k" netns "/run/netns/$1"
    on "$1" ip addr add "10.8$k.0.$1/24" dev "eth$k"
    on "$1" ip link set "eth$k" up
  done
}
for k in 0 1 2; do ip link add "br$k" up type bridge; done
for n in 1 2 3 9; do host $n 0 1 2; done
for k in 1 2; do
  tc qdisc add dev p9-$k root tbf rate 100mbit burst 128kb latency 50ms
  on 9 tc qdisc add dev eth$k root tbf rate 100mbit burst 128kb latency 50ms
done

seeds=10.80.0.1,10.80.0.2,10.80.0.3
for n in 1 2 3; do
  truncate -s 512M state/drive$n-{a,b}
  on $n cfs server --cluster-id lab --node-id $n --seed-nodes $seeds --bootstrap-token 0123456789abcdef --networks 10.81.0.0/24,10.82.0.0/24 --data-dir state/$n \
    --device state/drive$n-a --device state/drive$n-b >server$n.log 2>&1 &
done
admin() { on 1 cfs admin --server "unix:$work/state/1/node.sock" "$@"; }
says() { [[ $(admin status) =~ $1 ]]; }
not() { ! "$@"; }
await says 'HEALTH +healthy.*6 of 6 up'
term() { admin status | sed -n 's/^leader.*term //p'; }
first_term=$(term)

# client N SERVERS mounts the cluster at mntN.
client() {
  mkdir "mnt$1"
  on "$1" cfs mount "mnt$1" --server "$2" --identity-dir "$work/id$1" --token "$(admin token create --role client 2>/dev/null)" --log-file "client$1.log"
}
client 9 $seeds
report=$(on 9 cfs doctor mnt9 --identity-dir id9)
[[ $report =~ data-network\ +on.*eth1.*eth2 ]] || fail "$report"

head -c 64M /dev/urandom >state/data
# milliseconds COMMAND.. prints how long the command takes.
milliseconds() {
  local start=${EPOCHREALTIME/./}
  "$@" || fail "$*" >&2
  echo $(((${EPOCHREALTIME/./} - start) / 1000))
}
write() { dd if=state/data of="$1/file" bs=1M conv=fsync status=none; }
verify() { dd if="$1/file" bs=4M iflag=direct status=none | cmp - state/data; }
# traffic K prints the bytes that the client has sent and received on network K.
traffic() { on 9 cat /proc/net/dev | awk -v link="eth$1:" '$1 == link { printf "%.0f\n", $2 + $10 }'; }
# on_both_links COMMAND.. is like milliseconds, but fails unless the bytes are spread evenly enough
# for 1.7 times the rate of one link. The simulator checks that rate, which here depends on the load.
on_both_links() {
  local first second
  first=$(traffic 1) second=$(traffic 2)
  milliseconds "$@"
  first=$(($(traffic 1) - first)) second=$(($(traffic 2) - second))
  (((first + second) * 10 >= (first > second ? first : second) * 17)) ||
    fail "$*: the links carried $first and $second bytes" >&2
}

for k in 1 2; do
  write2=$(on_both_links write mnt9)
  read2=$(on_both_links verify mnt9)
  # The first link loses its carrier, and the second only its packets.
  (sleep 1 && if ((k == 1)); then ip link set p9-$k down; else ip link set p9-$k nomaster; fi) &
  if ((k == 1)); then cut=$(milliseconds write mnt9); else cut=$(milliseconds verify mnt9); fi
  verify mnt9
  write1=$(milliseconds write mnt9) read1=$(milliseconds verify mnt9)
  echo "ms with two links: write $write2, read $read2; while link $k is cut: $cut; without it: write $write1, read $read1"
  ip link set p9-$k up master br$k
  sleep 5
done
(($(traffic 0) < 4 << 20)) || fail "$(traffic 0) bytes took the management network"

# Each link of the leader fails under load. Status names it, and no election follows.
leader=$(admin status | awk '$1 == "leader" { print $3 }')
for k in 0 1; do
  (sleep 1 && ip link set "p$leader-$k" nomaster) &
  write mnt9
  verify mnt9
  await says "HEALTH +healthy.*cannot reach node $leader at \"?10.8$k.0.$leader:9400"
  ip link set "p$leader-$k" master br$k
  await not says 'cannot reach'
done
[[ $(term) == "$first_term" ]] || fail "the term has gone from $first_term to $(term)"
