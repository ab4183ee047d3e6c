# The pods' DNS names. Replicas dial each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-peers") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 2379, targetPort: clients}
    - {name: peers, port: 2380, targetPort: peers}
    - {name: liveness, port: 2382, targetPort: liveness}
    - {name: http, port: 9091, targetPort: http}
    {{- if .Values.operatorPort }}
    - {name: operators, port: 2381, targetPort: operators}
    {{- end }}
---
# One address for all ready replicas.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  type: ClusterIP
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 2379, targetPort: clients}
    {{- if .Values.operatorPort }}
    - {name: operators, port: 2381, targetPort: operators}
    {{- end }}
{{- /* Three are enough for five replicas too, of which only two may fail. */}}
{{- range until 3 }}
---
# One replica's address, which outlasts its pod. After a drain, DNS caches can still have the old address of every pod.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list $ (print "-" .)) | nindent 2 }}
spec:
  type: ClusterIP
  # A client whose connections are refused backs off, and so returns late.
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "quorate.name" $ }}-{{ . }}
  ports:
    - {name: clients, port: 2379, targetPort: clients}
    {{- if $.Values.operatorPort }}
    - {name: operators, port: 2381, targetPort: operators}
    {{- end }}
{{- end }}
{{- with .Values.extraPorts }}
{{- $service := $.Values.programService | default dict }}
---
# The embedding program's own ports, on all ready replicas.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list $ "-program") | nindent 2 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  selector:
    {{- include "quorate.selector" $ | nindent 4 }}
  ports:
    {{- range . }}
    - {name: {{ .name | quote }}, port: {{ .servicePort | default .port }}, targetPort: {{ .name | quote }}}
    {{- end }}
{{- end }}
