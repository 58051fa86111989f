{{- if .Values.tls }}
{{- if and .Values.controllerToken .Values.controllerTokenSecret }}{{ fail "set only one of controllerToken and controllerTokenSecret" }}{{ end }}
{{- if not .Values.controllerTokenSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: claudefs-controller-token
data:
  token: {{ required "set controllerToken or controllerTokenSecret, or tls=false" .Values.controllerToken | b64enc }}
{{- end }}
{{- if not .Values.controllerIdentitySecret }}
---
# The controller stores its certificate here, because its token works only once.
apiVersion: v1
kind: Secret
metadata:
  name: claudefs-controller-identity
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: claudefs-node-tokens
data:
  {{- range .Values.classes }}
  {{- if and .token .tokenSecret }}{{ fail (printf "class %s: set only one of token and tokenSecret" .name) }}{{ end }}
  {{- if not .tokenSecret }}
  {{ quote .name }}: {{ required "set the token or tokenSecret of each class, or tls=false" .token | b64enc }}
  {{- end }}
  {{- end }}
{{- end }}
