apiVersion: apps/v1
kind: Deployment
metadata:
  name: claudefs-controller
spec:
  # Two controllers would collect each other's unfinished clones.
  replicas: 1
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
      {{- with .Values.controllerPod }}{{ toYaml . | nindent 6 }}{{ end }}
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
            {{- end }}
            {{- if .Values.tls }}
            - --token=@/token/token
            - --identity-dir=/identity
            - --identity-secret=claudefs-controller-identity
            {{- else }}
            - --tls=off
            {{- end }}
          startupProbe:
            exec: {command: [test, -S, /csi/csi.sock]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 60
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
            {{- if eq $name "resizer" }}
            - --handle-volume-inuse-error=false
            {{- else if eq $name "snapshotter" }}
            - --feature-gates=CSIVolumeGroupSnapshot=false
            {{- end }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: identity, emptyDir: {medium: Memory}}
        - {name: token, secret: {secretName: claudefs-controller-token, optional: {{ not .Values.tls }}}}
