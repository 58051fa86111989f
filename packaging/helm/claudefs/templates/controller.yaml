{{- $port := get (.Values.metrics | default dict) "controllerPort" }}
{{- /* Sidecars on one node would have the same name in their elections. */}}
{{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" "claudefs-controller")) }}
{{- $pod := dict "affinity" (dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $apart))) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: claudefs-controller
spec:
  replicas: {{ hasKey .Values "controllerReplicas" | ternary .Values.controllerReplicas 1 }}
  # A controller of release 0.3.0 would collect the unfinished clones of another.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: claudefs-controller}
  template:
    metadata:
      labels: {app: claudefs-controller}
      # A corrected token needs a new pod, without the certificate from the wrong one.
      annotations: {checksum/token: {{ .Values.controllerToken | default "" | sha256sum | quote }}}
    spec:
      {{- include "claudefs.pod" . | nindent 6 }}
      {{- mergeOverwrite $pod (.Values.controllerPod | default dict) | toYaml | nindent 6 }}
      serviceAccountName: claudefs-controller
      securityContext: {runAsUser: 65532, runAsGroup: 65532}
      containers:
        - name: controller
          image: {{ quote .Values.image }}
          args:
            - controller
            - --socket=/csi/csi.sock
            - {{ print "--server=" (join "," .Values.servers) | quote }}
            {{- range .Values.classes }}
            - {{ print "--class=" .name "=" .path | quote }}
            {{- /* This is not a parameter of the StorageClass, because those cannot change. */}}
            {{- if .openClaims }}
            - --open-claims={{ .name }}
            {{- end }}
            {{- end }}
            {{- if .Values.tls }}
            - --token=@/token/token
            - --identity-dir=/identity
            - --identity-secret={{ include "claudefs.identitySecret" . }}
            {{- else }}
            - --tls=off
            {{- end }}
          {{- with $port }}
            - --metrics=:{{ . }}
          ports: [{name: metrics, containerPort: {{ . }}}]
          {{- end }}
          securityContext: {{ include "claudefs.unprivileged" . }}
          startupProbe:
            exec: {command: [test, -S, /csi/csi.sock]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 60
          livenessProbe: {{ include "claudefs.probe" "/csi/csi.sock" | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: identity, mountPath: /identity}
            - {name: token, mountPath: /token}
        {{- range $name, $image := .Values.sidecars }}
        {{- if and $image (or (ne $name "snapshotter") (include "claudefs.snapshots" $)) }}
        - name: {{ $name }}
          image: {{ quote $image }}
          args:
            - --csi-address=/csi/csi.sock
            - --timeout=1m
            - --retry-interval-max=10s
            - --leader-election
            {{- if eq $name "provisioner" }}
            - --extra-create-metadata
            {{- else if eq $name "resizer" }}
            - --handle-volume-inuse-error=false
            {{- else if eq $name "snapshotter" }}
            - --feature-gates=CSIVolumeGroupSnapshot=false
            {{- end }}
          securityContext: {{ include "claudefs.unprivileged" $ }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: identity, emptyDir: {medium: Memory}}
        - {name: token, secret: {secretName: {{ .Values.controllerTokenSecret | default "claudefs-controller-token" | quote }}, optional: {{ not .Values.tls }}}}
