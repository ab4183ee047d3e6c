{{- $name := include "quorate.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list . "-reconciler") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quorate.metadata" (list . "-reconciler") | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}]
    verbs: [get]
  {{- $pods := list }}
  {{- range until 5 }}{{ $pods = printf "%s-%d" $name . | append $pods }}{{ end }}
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ join ", " $pods }}]
    verbs: [get, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames: [{{ join ", " $pods }}]
    verbs: [create]
  # It annotates the claims, so that Argo CD keeps them.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-{{ join ", data-" $pods }}]
    verbs: [get, patch]
  # The claims of members that it has removed.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [data-{{ $name }}-3, data-{{ $name }}-4]
    verbs: [delete]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-rebuilds]
    verbs: [get, patch]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}-viewer]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quorate.metadata" (list . "-reconciler") | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-reconciler
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-reconciler
