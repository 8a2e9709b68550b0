{{- range include "uringlog.roles" . | splitList " " }}
{{- $role := list $ . }}
{{- if and $.Values.networkPolicy (eq $.Values.mode "cluster") }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "uringlog.metadata" $role | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "uringlog.selector" $role | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            {{- $selector := include "uringlog.selector" $role | fromYaml }}
            matchLabels: {{ omit $selector "app.kubernetes.io/component" | toJson }}
    {{- if eq . "broker" }}
    - ports: [{port: 9092}, {port: 9644}]
    {{- end }}
{{- end }}
{{- end }}
