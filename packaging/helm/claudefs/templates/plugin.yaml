{{- $port := get (.Values.metrics | default dict) "pluginPort" }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: claudefs-plugin
spec:
  updateStrategy: {{ get (.Values.updateStrategy | default dict) "plugin" | default (dict "rollingUpdate" (dict "maxUnavailable" "10%")) | toJson }}
  selector:
    matchLabels: {app: claudefs-plugin}
  template:
    metadata:
      labels: {app: claudefs-plugin}
    spec:
      {{- include "claudefs.nodePod" . | nindent 6 }}
      terminationGracePeriodSeconds: 70
      containers:
        - name: plugin
          image: {{ quote .Values.image }}
          args:
            - node
            - --socket=/registry/csi.claudefs.io.sock
            - --node-name=$(NODE_NAME)
            - --mount-dir={{ .Values.stateDir }}/mounts
            - --linger=1m
          {{- with $port }}
            - --metrics=:{{ . }}
          ports: [{name: metrics, containerPort: {{ . }}}]
          {{- end }}
          startupProbe:
            exec: {command: [cfs-csi, probe, --socket=/registry/csi.claudefs.io.sock]}
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 60
          livenessProbe: {{ include "claudefs.probe" "/registry/csi.claudefs.io.sock" | nindent 12 }}
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: registry, mountPath: /registry}
            - {name: pods, mountPath: {{ clean .Values.kubeletDir }}/pods, mountPropagation: Bidirectional}
            - {name: state, mountPath: {{ .Values.stateDir }}, mountPropagation: HostToContainer}
            - {name: run, mountPath: /run/claudefs}
      volumes:
        - {name: registry, hostPath: {path: {{ clean .Values.kubeletDir }}/plugins_registry, type: Directory}}
        - {name: pods, hostPath: {path: {{ clean .Values.kubeletDir }}/pods, type: Directory}}
        - {name: state, hostPath: {path: {{ .Values.stateDir }}, type: DirectoryOrCreate}}
        - {name: run, hostPath: {path: /run/claudefs, type: DirectoryOrCreate}}
