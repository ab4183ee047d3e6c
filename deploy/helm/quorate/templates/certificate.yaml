{{- with .Values.tls.certManager.issuerRef }}
{{- $name := include "quorate.name" $ -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" (list $ "") | nindent 2 }}
spec:
  secretName: {{ include "quorate.tlsSecret" $ }}
  issuerRef:
    {{- toYaml . | nindent 4 }}
  commonName: {{ $name }}
  usages: [digital signature, server auth, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  {{- $hosts := list $name (print $name "-peers") }}
  {{- range until 3 }}{{ $hosts = append $hosts (printf "%s-%d" $name .) }}{{ end }}
  {{- range until 5 }}{{ $hosts = append $hosts (printf "%s-%d.%s-peers" $name . $name) }}{{ end }}
  {{- $namespace := $.Release.Namespace }}
  # Each form that resolves in a pod. All five pods, so that scaling needs no new certificate.
  dnsNames:
    {{- range $host := $hosts }}
    {{- range list "" (printf ".%s" $namespace) (printf ".%s.svc" $namespace) (printf ".%s.svc.%s" $namespace (include "quorate.clusterDomain" $)) }}
    - {{ print $host . | quote }}
    {{- end }}
    {{- end }}
{{- end }}
