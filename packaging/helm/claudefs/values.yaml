# The image from "make image", in your registry.
image: ""
imagePullSecrets: []

# Addresses of the cluster's servers, each HOST[:PORT].
servers: []
# false connects to a cluster without TLS, which needs no tokens.
tls: true
# From "cfs admin token create --role admin".
controllerToken: ""
# An existing Secret whose key "token" replaces controllerToken.
controllerTokenSecret: ""
# An existing Secret, empty at first, for the controller's certificate. It survives "helm uninstall".
controllerIdentitySecret: ""
# Each replica needs a node of its own. Another takes over within half a minute.
controllerReplicas: 1

# Each class becomes a StorageClass, and one mount on every node.
classes: []
#  - name: claudefs
#    path: /k8s               # an existing directory of the cluster
#    token: cfs1....          # from "cfs admin token create --grant NAME --uses N"
#    tokenSecret: NAME        # an existing Secret whose key "token" replaces token
#    reclaimPolicy: Delete
#    openClaims: true         # users of other mounts may read and change new claims
#    cacheDir: /ssd/claudefs  # a directory of each node, for passthrough
#    commitOnClose: true      # close waits for the commit, as on NFS
#    options: [noatime, cache_size=500GiB]  # as for "cfs mount -o"
#    resources: {}            # of the daemon, which sizes its caches from its memory limit

# Directories of each node. stateDir holds mounts and certificates, and must not change.
kubeletDir: /var/lib/kubelet
stateDir: /var/lib/claudefs-csi

# The update strategies of the two DaemonSets. A surge lets the new mounts pod take over. Without
# one, programs wait until it recovers the mounts. The plugin cannot surge.
updateStrategy: {}
#  mounts: {rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}}
#  plugin: {rollingUpdate: {maxUnavailable: 10%}}

# Ports of the nodes on which to serve /metrics, over plain HTTP.
metrics: {}
#  pluginPort: 9810
#  controllerPort: 9811

# Further fields of the pods' specs, such as nodeSelector.
controllerPod:
  priorityClassName: system-cluster-critical
nodePods:
  priorityClassName: system-node-critical
  tolerations: [{operator: Exists}]

# An empty image omits the sidecar. Static volumes need none.
sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
