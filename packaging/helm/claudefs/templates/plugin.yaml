apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: claudefs-plugin
spec:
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
