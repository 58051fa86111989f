#!/usr/bin/env bash
# Sourced by scripts that need hosts with their own names, network stacks and disks.
mkdir -p /data
ip link add lan type bridge
ip addr add 10.77.0.100/24 dev lan
ip link set lan up
echo "127.0.0.1 localhost" >/etc/hosts
echo "hosts: files" >/etc/nsswitch.conf

# await repeats a command until it succeeds, for at most two minutes.
await() {
  local end=$((SECONDS + 120))
  until "$@"; do
    ((SECONDS < end)) || return 1
    sleep 0.2
  done
}
declare -a host
on() { nsenter -t "${host[$1]}" -n -u -m "${@:2}"; }

# add_host NUMBER NAME creates a host.
add_host() {
  local n=$1
  echo "10.77.0.$n $2" >>/etc/hosts
  mkdir -p "/var/tmp/host$n"/{data,cfs,etc}
  unshare -n -u -m sh -c "hostname $2 && touch /var/tmp/host$n/up && exec sleep infinity" &
  host[n]=$!
  await test -e "/var/tmp/host$n/up"
  ip link add "port$n" type veth peer name eth0 netns "${host[n]}"
  ip link set "port$n" master lan up
  on "$n" sh -ec "ip addr add 10.77.0.$n/24 dev eth0; ip link set eth0 up; ip link set lo up; cd /var/tmp/host$n
    mount --bind data /data; mount --bind cfs /var/lib/cfs; mount --bind etc /etc/claudefs"
}
