{{- $secrets := include "quorate.secrets" . | fromJsonArray }}
{{- if and $secrets (not .Values.secret.existingName) -}}
# Both Secrets stay after an uninstall, as the volumes do, so that the clients' logins work with the next installation.
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-secret") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    quorate/rotation: {{ .Values.secret.rotation | quote }}
data:
  secret: {{ print (join "\n" $secrets) "\n" | b64enc | quote }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-worker") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  username: {{ b64enc "quorate-worker" | quote }}
  password: {{ print "quorate-worker:" (first $secrets) | sha256sum | b64enc | quote }}
{{- end }}
