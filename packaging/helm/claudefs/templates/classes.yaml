{{- range $field := list "name" "path" "cacheDir" }}
{{- $seen := dict }}
{{- range $.Values.classes }}
{{- with get . $field }}
{{- if hasKey $seen (clean .) }}{{ fail (printf "two classes have the %s %s" $field .) }}{{ end }}
{{- $_ := set $seen (clean .) true }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.claudefs.io
spec:
  attachRequired: false
{{- range .Values.classes }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote .name }}
provisioner: csi.claudefs.io
allowVolumeExpansion: true
reclaimPolicy: {{ .reclaimPolicy | default "Delete" }}
parameters:
  class: {{ quote .name }}
{{- end }}
{{- if include "claudefs.snapshots" . }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: claudefs
  annotations:
    snapshot.storage.kubernetes.io/is-default-class: "true"
driver: csi.claudefs.io
deletionPolicy: Delete
{{- end }}
