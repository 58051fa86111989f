#!/usr/bin/env bash
# Usage: hack/kubernetes-node.sh DEPS DIR COMMAND...
#
# Runs COMMAND beside a one-node Kubernetes, in new namespaces that end with it. DEPS comes from
# hack/kubernetes-deps.sh, and DIR receives the state and the logs. Pods must use the host's network.
# Needs root and control groups v1.
set -eu
self=$(realpath "$0") deps=$(realpath "$1") D=$(realpath "$2") caller=$PWD
export PATH=$deps/tools/bin:$deps/debian/usr/bin:$deps/debian/usr/sbin:$deps/debian/bin:$PATH:/usr/sbin
controllers="cpu cpuacct cpuset memory devices freezer blkio pids"
if [ $$ != 1 ]; then
  [ -d /sys/fs/cgroup/cpuset ] || { echo "kubernetes: this machine does not use control groups v1" >&2; exit 1; }
  groups=() # Below the caller's own groups, so that its limits still apply.
  trap 'sleep 1; find "${groups[@]}" -depth -type d -exec rmdir {} +' EXIT
  for c in $controllers; do
    g=/sys/fs/cgroup/$c$(awk -F: -v c="$c" '$2 == c {print $3}' /proc/self/cgroup)/node-$$
    mkdir "$g" && groups+=("$g")
    if [ "$c" = cpuset ]; then for f in cpus mems; do cat "$g/../cpuset.$f" >"$g/cpuset.$f"; done; fi
  done
  (
    for g in "${groups[@]}"; do echo $BASHPID >"$g/cgroup.procs"; done
    exec unshare --net --mount --propagation private --pid --uts --ipc --cgroup --fork --kill-child --mount-proc "$self" "$@"
  )
  exit
fi
cd "$D"
# Copies of the machine's FUSE mounts would keep their daemons alive.
findmnt -rno TARGET,FSTYPE | awk '$2 ~ /^(fuse\.|nsfs)/ {print $1}' | xargs -rn1 umount -lic || true
# kubelet sets these six for the whole machine. Give it plain files, and make the real ones read-only.
for d in vm kernel fs; do mount --bind -o ro /proc/sys/$d /proc/sys/$d; done
for s in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
  cat /proc/sys/$s >"sysctl.${s##*/}"
  mount --bind "sysctl.${s##*/}" /proc/sys/$s
done
umount -l /sys/fs/cgroup
mount -t tmpfs none /sys/fs/cgroup
for c in $controllers; do mkdir "/sys/fs/cgroup/$c"; mount -t cgroup -o "$c" none "/sys/fs/cgroup/$c"; done
mkdir -p lib log cni
mount --bind lib /var/lib; mount --bind log /var/log; mount -t tmpfs none /run
mount --make-rshared /
hostname node1
ip link set lo up
ip address add 192.0.2.1/32 dev lo
ip address add 198.51.100.1/32 dev lo # Pods reach the API service without kube-proxy.
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

openssl genrsa -out sa.key 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens.csv
export KUBECONFIG=$D/kubeconfig HOME=$D
cat >kubeconfig <<END
{"apiVersion": "v1", "kind": "Config", "current-context": "c", "users": [{"name": "u", "user": {"token": "$token"}}],
 "clusters": [{"name": "c", "cluster": {"server": "https://192.0.2.1", "certificate-authority": "$D/certs/apiserver.crt"}}],
 "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}
END
echo '{"cniVersion": "0.3.1", "name": "lo", "type": "loopback"}' >cni/lo.conf
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.devmapper"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:test"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$deps/debian/usr/lib/cni", conf_dir = "$D/cni"}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
failCgroupV1: false
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
makeIPTablesUtilChains: false
resolvConf: ""
volumePluginDir: /var/lib/kubelet/flex
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi}
END
etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 >etcd.log 2>&1 &
containerd --config containerd.toml >containerd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --secure-port 443 --advertise-address 192.0.2.1 --allow-privileged \
  --token-auth-file tokens.csv --authorization-mode RBAC --service-cluster-ip-range 198.51.100.0/24 \
  --service-account-key-file sa.key --service-account-signing-key-file sa.key --service-account-issuer https://192.0.2.1 \
  --kubelet-preferred-address-types InternalIP >apiserver.log 2>&1 &
for image in "$deps"/images/*.tar; do ctr --connect-timeout 1m -n k8s.io images import "$image" >>images.log; done
until kubectl get --raw /readyz >/dev/null 2>&1; do ((SECONDS < 300)); sleep 2; done
kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file certs/apiserver.crt \
  --service-account-private-key-file sa.key --flex-volume-plugin-dir /var/lib/kubelet/flex >controllers.log 2>&1 &
kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0 >scheduler.log 2>&1 &
kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip 192.0.2.1 >kubelet.log 2>&1 &
kubectl create -f "$deps/crds" >crds.log
"$deps/sidecars/snapshot-controller" --kubeconfig kubeconfig >snapshots.log 2>&1 &
cd "$caller"
"${@:3}"
