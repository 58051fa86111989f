{{- if .Values.tls }}
apiVersion: v1
kind: Secret
metadata:
  name: claudefs-controller-token
data:
  token: {{ required "set controllerToken, or tls=false" .Values.controllerToken | b64enc }}
---
# The controller stores its certificate here, because its token works only once.
apiVersion: v1
kind: Secret
metadata:
  name: claudefs-controller-identity
---
apiVersion: v1
kind: Secret
metadata:
  name: claudefs-node-tokens
data:
  {{- range .Values.classes }}
  {{ quote .name }}: {{ required "set the token of each class, or tls=false" .token | b64enc }}
  {{- end }}
{{- end }}
