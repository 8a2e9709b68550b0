{{/* Templates that depend on the role take `list $ ROLE`, where ROLE is "broker" or "controller". */}}

{{/* The name of a role's StatefulSet, Service and other objects. */}}
{{- define "uringlog.name" -}}
{{ (first .).Release.Name }}-{{ last . }}
{{- end }}

{{- define "uringlog.domain" -}}
{{ include "uringlog.name" . }}.{{ (first .).Release.Namespace }}.svc.{{ (first .).Values.clusterDomain }}
{{- end }}

{{- define "uringlog.roles" -}}
broker{{ if eq .Values.mode "cluster" }} controller{{ end }}
{{- end }}

{{- define "uringlog.replicas" -}}
{{- $values := (first .).Values -}}
{{ eq $values.mode "cluster" | ternary (get $values (last .)).replicas 1 }}
{{- end }}

{{/* The DNS names of a role's pods, one a line. */}}
{{- define "uringlog.hosts" -}}
{{- range include "uringlog.replicas" . | int | until -}}
{{ include "uringlog.name" $ }}-{{ . }}.{{ include "uringlog.domain" $ }}
{{ end }}
{{- end }}

{{- define "uringlog.controllers" -}}
{{ include "uringlog.hosts" (list . "controller") | replace "\n" ":9093," | trimSuffix "," }}
{{- end }}

{{/* The id is 16 bytes in base64, so the last four bits of its 22 characters are zero. */}}
{{- define "uringlog.clusterId" -}}
{{- $hash := printf "%s/%s" .Release.Namespace .Release.Name | sha256sum -}}
{{ .Values.clusterId | default (printf "%.21sA" $hash) }}
{{- end }}

{{- define "uringlog.selector" -}}
app.kubernetes.io/name: uringlog
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "uringlog.metadata" -}}
{{- $top := first . -}}
name: {{ include "uringlog.name" . }}
namespace: {{ $top.Release.Namespace | quote }}
labels:
  {{- include "uringlog.selector" . | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $top.Release.Service }}
  helm.sh/chart: {{ $top.Chart.Name }}-{{ $top.Chart.Version | replace "+" "_" }}
{{- end }}
