{{/* The fields that all containers have: `list $ ROLE`, for the role whose image the container runs. */}}
{{- define "uringlog.container" -}}
{{- $values := get (first .).Values (last .) -}}
image: {{ printf "%s:%s" $values.image.repository ($values.image.tag | default (first .).Chart.AppVersion) | quote }}
imagePullPolicy: {{ $values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  runAsNonRoot: true
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {{ toJson $values.seccompProfile }}
{{- end }}

{{- define "uringlog.identity" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_HOST
  value: $(POD_NAME).{{ include "uringlog.domain" . }}
{{- end }}

{{- define "uringlog.extraMounts" -}}
{{- if (first .).Values.tls.secretName }}
- {name: tls, mountPath: /etc/tls, readOnly: true}
{{- end }}
{{- range (get (first .).Values (last .)).volumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "uringlog.broker.containers" -}}
{{- $role := list . "broker" }}
{{- $isCluster := eq .Values.mode "cluster" }}
{{- if $isCluster -}}
initContainers:
  - name: founding
    {{- include "uringlog.container" (list . "controller") | nindent 4 }}
    command: [bash, -euc, ". /etc/controller/founding.sh; has_data /var/lib/uringlog/data || wait_for_a_controller"]
    env:
      {{- include "uringlog.identity" $role | nindent 6 }}
    resources: {{ toJson .Values.broker.resources }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/uringlog, readOnly: true}
      - {name: controller-config, mountPath: /etc/controller, readOnly: true}
{{ end -}}
containers:
  - name: broker
    {{- include "uringlog.container" $role | nindent 4 }}
    env:
      {{- include "uringlog.identity" $role | nindent 6 }}
      - name: URINGLOG_NODE_ID
        valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
      - name: URINGLOG_ADVERTISED_LISTENERS
        value: CLIENT://$(POD_HOST):9092{{ if $isCluster }},INTERNAL://$(POD_HOST):19092{{ end }}
      # With these two, commands under `kubectl exec` need no options.
      - {name: URINGLOG_BOOTSTRAP, value: "$(POD_HOST):9092"}
      - {name: URINGLOG_COMMAND_CONFIG, value: /etc/uringlog/client.properties}
      {{- range .Values.broker.env }}
      - {{ toJson . }}
      {{- end }}
    ports:
      - {name: kafka, containerPort: 9092}
      - {name: http, containerPort: 9644}
      {{- if $isCluster }}
      - {name: internal, containerPort: 19092}
      {{- end }}
    # /livez also answers while the broker recovers or waits for controllers, so no startup probe is needed.
    livenessProbe:
      httpGet: {path: /livez, port: http}
      timeoutSeconds: 5
      failureThreshold: 12
    # Readiness holds rolling restarts and evictions back. The Service ignores it.
    readinessProbe:
      httpGet: {path: "/readyz{{ if $isCluster }}?in_sync{{ end }}", port: http}
      periodSeconds: 3
      timeoutSeconds: 3
      failureThreshold: 2
    resources: {{ toJson .Values.broker.resources }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/uringlog}
      - {name: broker-config, mountPath: /etc/uringlog, readOnly: true}
      {{- include "uringlog.extraMounts" $role | replace "\n" "\n      " }}
{{- end }}

{{- define "uringlog.controller.containers" -}}
{{- $role := list . "controller" -}}
containers:
  - name: controller
    {{- include "uringlog.container" $role | nindent 4 }}
    command: [bash, /etc/controller/controller.sh, start]
    env:
      {{- include "uringlog.identity" $role | nindent 6 }}
      - {name: CLUSTER_ID, value: {{ include "uringlog.clusterId" . | quote }}}
      {{- range .Values.controller.env }}
      - {{ toJson . }}
      {{- end }}
    ports:
      - {name: controller, containerPort: 9093}
    # This check starts a JVM, so it runs only until it has passed. It never gives up, because a restart
    # does not help a controller that waits for the others.
    startupProbe:
      exec: {command: [bash, /etc/controller/controller.sh, caught-up]}
      timeoutSeconds: 90
      failureThreshold: 1000000
    livenessProbe:
      tcpSocket: {port: controller}
      timeoutSeconds: 5
      failureThreshold: 12
    readinessProbe:
      tcpSocket: {port: controller}
      periodSeconds: 5
      timeoutSeconds: 5
    resources: {{ toJson .Values.controller.resources }}
    volumeMounts:
      - {name: data, mountPath: /var/lib/kafka/data}
      - {name: controller-config, mountPath: /etc/controller, readOnly: true}
      - {name: tmp, mountPath: /tmp}
      {{- include "uringlog.extraMounts" $role | replace "\n" "\n      " }}
{{- end }}
