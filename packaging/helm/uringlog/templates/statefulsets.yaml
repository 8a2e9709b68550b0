{{- range include "uringlog.roles" . | splitList " " }}
{{- $role := list $ . }}
{{- $values := get $.Values . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "uringlog.metadata" $role | nindent 2 }}
  annotations:
    uringlog/mode: {{ $.Values.mode }}
    uringlog/protocol: {{ include "uringlog.protocol" $ }}
    uringlog/cluster-id: {{ include "uringlog.clusterId" $ | quote }}
spec:
  serviceName: {{ include "uringlog.name" $role }}
  replicas: {{ include "uringlog.replicas" $role }}
  # After a full stop no pod gets ready without the others. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: {{ int $values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "uringlog.selector" $role | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $selector := include "uringlog.selector" $role | fromYaml }}
        {{- merge $selector (default dict $values.podLabels) | toYaml | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: {{ . }}
        checksum/config: {{ include (printf "uringlog.%s.files" .) $ | sha256sum | quote }}
        {{- with $values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      # A Service named uringlog would add variables that the server takes for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int $values.terminationGracePeriodSeconds }}
      securityContext:
        {{- $context := dict "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
        {{- mergeOverwrite $context (default dict $values.podSecurityContext) | toYaml | nindent 8 }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      {{- range $field := list "affinity" "nodeSelector" "tolerations"
        "topologySpreadConstraints" "priorityClassName" "serviceAccountName" }}
      {{- with get $values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if not $values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "uringlog.selector" $role | nindent 20 }}
      {{- end }}
      {{- include (printf "uringlog.%s.containers" .) $ | nindent 6 }}
      volumes:
        {{- if eq . "broker" }}
        - name: broker-config
          configMap: {name: {{ include "uringlog.name" $role }}}
        {{- else }}
        # The key store is here, and stays off the node's disk.
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
        {{- end }}
        {{- if eq $.Values.mode "cluster" }}
        - name: controller-config
          configMap: {name: {{ include "uringlog.name" (list $ "controller") }}}
        {{- end }}
        {{- with $.Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
        {{- end }}
        {{- range $values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $values.storage.size }}}}
        {{- with $values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- end }}
