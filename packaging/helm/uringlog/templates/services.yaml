{{- range include "uringlog.roles" . | splitList " " }}
{{- $role := list $ . }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "uringlog.metadata" $role | nindent 2 }}
spec:
  clusterIP: None
  # Pods need each other's names to get ready, and a broker with a lagging replica still leads other partitions.
  publishNotReadyAddresses: true
  selector:
    {{- include "uringlog.selector" $role | nindent 4 }}
  ports:
    {{- if eq . "broker" }}
    - {name: kafka, port: 9092}
    - {name: http, port: 9644}
    {{- else }}
    - {name: controller, port: 9093}
    {{- end }}
{{- end }}
