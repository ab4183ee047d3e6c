# The reconciler fills this with the viewer's username and password, and with ca.crt.
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "-viewer") | nindent 2 }}
