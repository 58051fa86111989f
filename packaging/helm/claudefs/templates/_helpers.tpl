{{/* Not empty if Kubernetes has the snapshot API, which is an add-on. */}}
{{- define "claudefs.snapshots" -}}
{{- if .Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1" }}true{{ end }}
{{- end }}

{{/* All pods reach the servers as their node does. */}}
{{- define "claudefs.pod" -}}
hostNetwork: true
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
{{- end }}

{{/* The pods of a node copy a mount's connection from each other's processes. */}}
{{- define "claudefs.nodePod" -}}
{{ include "claudefs.pod" . }}
hostPID: true
automountServiceAccountToken: false
{{- with .Values.nodePods }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The controller's pod is in its node's network, where even a default capability is too much. */}}
{{- define "claudefs.unprivileged" -}}
{allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
{{- end }}

{{/* "helm upgrade --reuse-values" omits the defaults of new values, so templates supply them. */}}
{{- define "claudefs.identitySecret" -}}
{{ .Values.controllerIdentitySecret | default "claudefs-controller-identity" }}
{{- end }}

{{/* The probe of a socket does not involve the cluster, so an outage restarts nothing. */}}
{{- define "claudefs.probe" -}}
exec: {command: [cfs-csi, probe, --socket={{ . }}]}
periodSeconds: 30
timeoutSeconds: 30
failureThreshold: 4
{{- end }}
