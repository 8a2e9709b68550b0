{{- /* Refuses values that the schema can't judge. Under `helm template`, lookup finds no StatefulSet. */}}

{{- /* A label has 63 characters, and Kubernetes appends 11 to the name of a StatefulSet. */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,40}$" .Release.Name) }}
  {{- fail "The release's name must start with a letter, and have at most 41 characters and no dot." }}
{{- end }}
{{- if and (ne .Values.tls.clientAuth "none") (not .Values.tls.secretName) }}
  {{- fail "tls.clientAuth needs tls.secretName." }}
{{- end }}

{{- range $role := list "broker" "controller" }}
{{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace (include "uringlog.name" (list $ $role)) }}
  {{- $was := .metadata.annotations | default dict }}
  {{- $mode := get $was "uringlog/mode" }}
  {{- $id := get $was "uringlog/cluster-id" }}
  {{- $ready := int .status.readyReplicas }}
  {{- $replicas := int .spec.replicas }}
  {{- if and $mode (ne $mode $.Values.mode) }}
    {{- fail (printf "The mode of a release can't change. Set mode=%s, or install another release." $mode) }}
  {{- end }}
  {{- if eq $mode "cluster" }}
    {{- if and $ready (ne $id (include "uringlog.clusterId" $)) }}
      {{- fail (printf "The id of a cluster can't change. Set clusterId=%s." $id) }}
    {{- end }}
    {{- if ne (get $was "uringlog/protocol") (include "uringlog.protocol" $) }}
      {{- fail (print "Nodes with and without TLS can't reach each other. To turn TLS on or off, "
        "uninstall the release, which keeps the volumes, and install it again.") }}
    {{- end }}
    {{- if lt (int (get $.Values $role).replicas) $replicas }}
      {{- if eq $role "controller" }}
        {{- fail (printf "Removed controllers would still count as voters. Set controller.replicas=%d." $replicas) }}
      {{- else if not $.Values.allow.scaleDown }}
        {{- fail (print "broker.replicas is below the " $replicas " that run. Empty the last brokers with "
          "`uringlog cluster reassign --without ID`, and then set allow.scaleDown=true.") }}
      {{- end }}
    {{- end }}
    {{- /* Kubernetes restarts the last pod of a parallel StatefulSet even while an earlier one is down. */}}
    {{- if and (lt $ready $replicas) (not $.Values.allow.upgradeWhileDegraded) }}
      {{- fail (print "Only " $ready " of " $replicas " " $role "s are ready, so a restart may stop writes. "
        "Wait, or set allow.upgradeWhileDegraded=true.") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
