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
  # All five pods, so that scaling needs no new certificate.
  dnsNames:
    - {{ $name }}
    - {{ $name }}.{{ $.Release.Namespace }}.svc
    {{- range until 3 }}
    - {{ $name }}-{{ . }}.{{ $.Release.Namespace }}.svc
    {{- end }}
    {{- range until 5 }}
    - {{ $name }}-{{ . }}.{{ $name }}-peers.{{ $.Release.Namespace }}.svc
    {{- end }}
{{- end }}
