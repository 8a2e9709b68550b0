{{- range include "uringlog.roles" . | splitList " " }}
{{- $role := list $ . }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "uringlog.metadata" $role | nindent 2 }}
data:
  {{- include (printf "uringlog.%s.files" .) $ | nindent 2 }}
  {{- if eq . "controller" }}
  # Only pods with empty volumes read these lists, so a change restarts nothing.
  controllers: {{ include "uringlog.hosts" $role | quote }}
  brokers: {{ include "uringlog.hosts" (list $ "broker") | quote }}
  {{- end }}
{{- end }}
