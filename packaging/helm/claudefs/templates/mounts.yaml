{{- $state := .Values.stateDir }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: claudefs-mounts
spec:
  # The old pod runs until the new one has taken over its mounts.
  updateStrategy: {{ get (.Values.updateStrategy | default dict) "mounts" | default (dict "rollingUpdate" (dict "maxSurge" "10%" "maxUnavailable" 0)) | toJson }}
  selector:
    matchLabels: {app: claudefs-mounts}
  template:
    metadata:
      labels: {app: claudefs-mounts}
      annotations: {checksum/tokens: {{ toJson .Values.classes | sha256sum | quote }}}
    spec:
      {{- include "claudefs.nodePod" . | nindent 6 }}
      # A daemon tries to commit for 30 s, and then writes recovery files.
      terminationGracePeriodSeconds: 90
      containers:
        {{- range .Values.classes }}
        - name: {{ quote .name }}
          image: {{ quote $.Values.image }}
          args:
            - mount
            - {{ quote .name }}
            - --mount-dir={{ $state }}/mounts
            - --ready-file=/ready
            - --
            - {{ print "--server=" (join "," $.Values.servers) | quote }}
            - {{ print "--path=" .path | quote }}
            - {{ print "--options=" (join "," .options) | quote }}
            - --recovery-dir={{ $state }}/recovery
            {{- if $.Values.tls }}
            - --token=@/tokens/{{ .name }}
            - --identity-dir={{ $state }}/identities/{{ .name }}
            {{- else }}
            - --tls=off
            {{- end }}
            {{- if .cacheDir }}
            - --cache-dir=/cache
            {{- end }}
            {{- /* A takeover inherits a flag that is missing, so false is passed too. */}}
            {{- if hasKey . "commitOnClose" }}
            - --commit-on-close={{ .commitOnClose }}
            {{- end }}
          resources: {{ .resources | default dict | toJson }}
          securityContext: {privileged: true}
          # Ready means a live session. There is no liveness probe: a restart could lose dirty data.
          readinessProbe:
            exec: {command: [test, -e, /ready]}
            periodSeconds: 3
            timeoutSeconds: 10
          volumeMounts:
            - {name: state, mountPath: {{ $state }}, mountPropagation: Bidirectional}
            - {name: run, mountPath: /run/claudefs}
            - {name: pods, mountPath: /pods, mountPropagation: HostToContainer} # to see which mounts are in use
            - {name: sys, mountPath: /sys} # to raise the read-ahead
            - {name: tokens, mountPath: /tokens}
            {{- if .cacheDir }}
            - {name: cache-{{ .name }}, mountPath: /cache}
            {{- end }}
        {{- end }}
      volumes:
        - {name: state, hostPath: {path: {{ $state }}, type: DirectoryOrCreate}}
        - {name: run, hostPath: {path: /run/claudefs, type: DirectoryOrCreate}}
        - {name: sys, hostPath: {path: /sys, type: Directory}}
        - {name: pods, hostPath: {path: {{ clean .Values.kubeletDir }}/pods, type: Directory}}
        - name: tokens
          projected:
            defaultMode: 0400
            sources:
              - secret: {name: claudefs-node-tokens, optional: {{ not .Values.tls }}}
              {{- range .Values.classes }}
              {{- if and $.Values.tls .tokenSecret }}
              - secret: {name: {{ quote .tokenSecret }}, items: [{key: token, path: {{ quote .name }}}]}
              {{- end }}
              {{- end }}
        {{- range .Values.classes }}
        {{- if .cacheDir }}
        - {name: cache-{{ .name }}, hostPath: {path: {{ quote .cacheDir }}, type: DirectoryOrCreate}}
        {{- end }}
        {{- end }}
