{{/* Merges settings into JSON: `list ROLE FIXED CONFIG DEFAULTS`. The user's config may replace only defaults. */}}
{{- define "uringlog.settings" -}}
{{- $all := index . 3 }}
{{- range $name, $value := index . 2 }}
  {{- if or (hasKey (index $ 1) $name) (has $name (list "node.id" "advertised.listeners" "uringlog.join")) }}
    {{- fail (printf "%s.config: the chart sets %s itself" (first $) $name) }}
  {{- end }}
  {{- $_ := set $all $name $value }}
{{- end }}
{{- merge (index . 1) $all | toJson }}
{{- end }}

{{/* Helm would print a large number with an exponent. */}}
{{- define "uringlog.text" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{- define "uringlog.protocol" -}}
{{ if .Values.tls.secretName }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* The files of the brokers' ConfigMap. A change of them restarts the brokers. */}}
{{- define "uringlog.broker.files" -}}
{{- $protocol := include "uringlog.protocol" . }}
{{- $stores := dict }}
{{- $defaults := dict }}
{{- $fixed := dict
  "log.dirs" "/var/lib/uringlog/data"
  "uringlog.cluster.id" (include "uringlog.clusterId" .)
  "uringlog.http" "0.0.0.0:9644"
  "uringlog.metrics.tls" "false"
  "listeners" "CLIENT://:9092"
  "listener.security.protocol.map" (printf "CLIENT:%s" $protocol) }}
{{- if .Values.tls.secretName }}
  {{- $stores = dict
    "ssl.keystore.location" "/etc/tls/tls.crt"
    "ssl.key.location" "/etc/tls/tls.key"
    "ssl.truststore.location" "/etc/tls/ca.crt" }}
  {{- $fixed = merge $fixed $stores (dict
    "ssl.client.auth" "required"
    "listener.name.client.ssl.client.auth" .Values.tls.clientAuth) }}
{{- end }}
{{- if eq .Values.mode "cluster" }}
  {{- $copies := min 3 .Values.broker.replicas }}
  {{- $fixed = mergeOverwrite $fixed (dict
    "uringlog.join" (include "uringlog.controllers" .)
    "listeners" "CLIENT://:9092,INTERNAL://:19092"
    "inter.broker.listener.name" "INTERNAL"
    "listener.security.protocol.map" (printf "CLIENT:%[1]s,INTERNAL:%[1]s,CONTROLLER:%[1]s" $protocol)) }}
  {{- $defaults = dict
    "initial.broker.registration.timeout.ms" 600000
    "offsets.topic.replication.factor" $copies
    "share.coordinator.state.topic.replication.factor" $copies
    "share.coordinator.state.topic.min.isr" (max 1 (sub $copies 1))
    "transaction.state.log.replication.factor" $copies
    "transaction.state.log.min.isr" (max 1 (sub $copies 1)) }}
{{- end }}
{{- $settings := include "uringlog.settings" (list "broker" $fixed .Values.broker.config $defaults) -}}
uringlog.toml: |
  {{- range $name, $value := fromJson $settings }}
  {{ quote $name }} = {{ include "uringlog.text" $value | toRawJson }}
  {{- end }}
client.properties: |
  security.protocol={{ $protocol }}
  {{- range $name, $value := $stores }}
  {{ $name }}={{ $value }}
  {{- end }}
{{- end }}

{{/* The files of the controllers' ConfigMap whose change restarts the controllers. */}}
{{- define "uringlog.controller.files" -}}
{{- $protocol := include "uringlog.protocol" . }}
{{- $stores := dict }}
{{- $copies := min 3 .Values.broker.replicas }}
{{- $defaults := dict "default.replication.factor" $copies "min.insync.replicas" (max 1 (sub $copies 1)) }}
{{- if hasKey (.Values.broker.config | default dict) "uringlog.remote" }}
  {{- $_ := set $defaults "remote.log.storage.system.enable" "true" }}
{{- end }}
{{- $fixed := dict
  "process.roles" "controller"
  "log.dirs" "/var/lib/kafka/data/metadata"
  "metadata.log.dir" "/var/lib/kafka/data/metadata"
  "listeners" "CONTROLLER://:9093"
  "controller.listener.names" "CONTROLLER"
  "listener.security.protocol.map" (printf "CONTROLLER:%s" $protocol)
  "controller.quorum.bootstrap.servers" (include "uringlog.controllers" .)
  "controller.quorum.auto.join.enable" "true" }}
{{- if .Values.tls.secretName }}
  {{- $stores = dict
    "ssl.keystore.type" "PEM"
    "ssl.keystore.location" "/tmp/keystore.pem"
    "ssl.truststore.type" "PEM"
    "ssl.truststore.location" "/etc/tls/ca.crt" }}
  {{- $fixed = merge $fixed $stores (dict "ssl.client.auth" "required") }}
{{- end }}
{{- $settings := include "uringlog.settings" (list "controller" $fixed .Values.controller.config $defaults) -}}
controller.properties: |
  {{- range $name, $value := fromJson $settings }}
  {{ $name }}={{ include "uringlog.text" $value | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
  {{- end }}
client.properties: |
  security.protocol={{ $protocol }}
  request.timeout.ms=10000
  default.api.timeout.ms=30000
  {{- range $name, $value := $stores }}
  {{ $name }}={{ $value }}
  {{- end }}
{{ (.Files.Glob "files/*").AsConfig }}
{{- end }}
