#!/usr/bin/env bash
# Creates a cluster with the commands of the deployment guide, on hosts with their own names, network
# stacks and disks. The sandbox itself is the client. Then a fourth server joins from its
# configuration file, as under systemd.
go build -o /usr/local/bin/ ./cmd/cfs
# shellcheck source=/dev/null
source test/install/testdata/hosts.sh
cd /
mkdir -p /mnt/cfs-fuse
for n in 1 2 3 4; do add_host "$n" "storage-a-$n"; done

declare -a host
first() {
  exec nsenter -t "${host[1]}" -n -u -m \
    cfs server --cluster-id "claudefs-phase2" --node-id "storage-a-1" --listen 0.0.0.0:9400 --data-dir /data/nvme0 \
    --seed-nodes "storage-a-1:9400,storage-a-2:9400,storage-a-3:9400" --site-id "site-a"
}
join() {
  CFS_DEVICE_SIZE=1GB exec nsenter -t "${host[$1]}" -n -u -m \
    cfs server join --seed storage-a-1:9400 --token "$CLUSTER_SECRET"
}
admin() { on 1 cfs admin "$@"; }
shows() { [[ $(admin status) =~ $1 ]]; }
new_token() { admin token create --role "$1" | grep -o 'cfs1\.[a-z0-9]*' | sed -n 1p >"$2"; }

# The first server generates the secret, says where it is, and keeps it across a restart.
first 2>/var/tmp/first.log &
await grep 'msg=serving' /var/tmp/first.log
grep 'file=/data/nvme0/bootstrap-token' /var/tmp/first.log
CLUSTER_SECRET=$(on 1 cat /data/nvme0/bootstrap-token)
if grep -F "$CLUSTER_SECRET" /var/tmp/first.log; then exit 1; fi
kill $!
wait $!

join 3 & # It waits for the first server.
pids=($!)
first &
pids+=($!)
join 2 &
pids+=($!)
await shows 'nodes +3 of 3 up'
await shows 'HEALTH +healthy'
shows 'share a disk'
[[ $(admin nodes --json | grep -c '"voter": true') == 3 ]]

await new_token client /var/tmp/token
CFS_TOKEN=$(</var/tmp/token) cfs mount /mnt/cfs-fuse --server storage-a-1:9400 --cache-ttl 5s
grep -r 'cache-ttl is capped' /var/log/claudefs*
head -c 8M /dev/urandom >/var/tmp/data
cp /var/tmp/data /mnt/cfs-fuse/private-name
cfs umount /mnt/cfs-fuse

curl --noproxy '*' http://storage-a-1:9800/metrics | grep claudefs >/var/tmp/metrics
if grep -E 'private-name|nvme0' /var/tmp/metrics; then exit 1; fi
for n in 1 2 3; do
  await curl --noproxy '*' -fs "http://storage-a-$n:9800/healthz"
done

# The secret admits no further server.
if (join 4) 2>/var/tmp/refusal; then exit 1; fi
grep 'no longer accepts the bootstrap secret' /var/tmp/refusal
[[ -z $(ls -A /var/tmp/host4/cfs) ]]

# The same commands restart the cluster.
kill "${pids[@]}"
for pid in "${pids[@]}"; do wait "$pid"; done
first &
join 2 &
join 3 &
await shows 'HEALTH +healthy'

# The test records the messages to NOTIFY_SOCKET in a file next to it.
service() { NOTIFY_SOCKET=/var/tmp/$1.sock WATCHDOG_USEC=2000000 exec "${@:2}"; }
stop_service() {
  await grep WATCHDOG=1 "/var/tmp/$1.log"
  kill "$2"
  wait "$2"
  await grep STOPPING=1 "/var/tmp/$1.log"
}
await new_token storage /var/tmp/host4/etc/token
printf '%s\r\n' $'\xef\xbb\xbf'"data-dir = '/var/lib/cfs'" 'seed = "storage-a-2, storage-a-1,"' \
  'token = "@/etc/claudefs/token"' 'device_size = "0.5Gi"' >/var/tmp/host4/etc/server.toml
service server nsenter -t "${host[4]}" -n -u -m cfs server &
server=$!
await grep READY=1 /var/tmp/server.log
await shows 'nodes +4 of 4 up'
admin nodes | grep -E '^4 +10.77.0.4:9400 '

echo 'server = ["storage-a-2", "storage-a-3"]' >/etc/claudefs/mount.toml
service mount cfs mount --foreground /mnt/cfs-fuse &
await grep READY=1 /var/tmp/mount.log
cmp /var/tmp/data /mnt/cfs-fuse/private-name
mount=$!

# The management server, with its default socket and state directory. The mount has created the
# socket's directory.
await new_token admin /var/tmp/admin-token
cfs mgmt --server storage-a-1 --token "$(</var/tmp/admin-token)" --listen 10.77.0.100:9443 &
await cfs mgmt login >/var/tmp/login
grep '^https://10.77.0.100:9443/#token=' /var/tmp/login
local_user_has_index() {
  [[ $(setpriv --reuid 1000 --regid 1000 --clear-groups \
    curl --noproxy '*' -sS --unix-socket /run/claudefs/mgmt.sock http://localhost/api/v1/index) =~ '"state":"ready"' ]]
}
await local_user_has_index
kill $!
wait $!

stop_service mount $mount
stop_service server $server
