{{- range include "uringlog.roles" . | splitList " " }}
{{- $role := list $ . }}
{{- if eq $.Values.mode "cluster" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "uringlog.metadata" $role | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "uringlog.selector" $role | nindent 6 }}
{{- end }}
{{- end }}
