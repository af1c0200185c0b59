{{/* The StatefulSet of a pool. `.pool` has its size, storage, resources and scheduling; `.suffix` is as in covey.selector. */}}
{{- define "covey.pool" -}}
{{- $name := printf "%s%s" .Release.Name .suffix }}
{{- $oidc := .Values.oidc }}
{{- $scheme := ternary "HTTP" "HTTPS" .Values.insecure -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "covey.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .pool.nodes }}
  {{- if .suffix }}
  # A serve-only node that the cluster has removed must rejoin with an empty volume.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Delete}
  {{- end }}
  # After a full shutdown, the nodes must start together to form a quorum.
  podManagementPolicy: Parallel
  # Time for a node to catch up before the next one is replaced.
  minReadySeconds: 30
  selector:
    matchLabels: {{- include "covey.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "covey.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      serviceAccountName: {{ include "covey.serviceAccount" . | quote }}
      automountServiceAccountToken: false
      # A Service called covey would inject COVEY_* variables that conflict with those of `covey start`.
      enableServiceLinks: false
      # A node that stops transfers Raft leadership.
      terminationGracePeriodSeconds: 60
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .pool.nodeSelector }}
      tolerations: {{ toJson .pool.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "covey.selector" $ | nindent 14 }}
        {{- end }}
      {{- $restore := .Values.restore | default dict }}
      {{- if and $restore.from (not .suffix) }}
      # Not part of the node's command, because the startup probe would limit its duration.
      initContainers:
        - name: restore
          command:
            - sh
            - -ec
            - |
              if [ "$POD" != {{ .Release.Name }}-0 ]; then exit; fi
              if [ -e "$COVEY_DATA_DIR/identity.json" ] && [ ! -e "$COVEY_DATA_DIR/restoring" ]; then
                echo "the volume already has a node, so nothing is restored"
                exit
              fi
              exec covey restore --zone "${ZONE:-a}" "$@"
            - restore
          args:
            - {{ $restore.from | quote }}
            {{- if $restore.catalogOnly }}
            - --catalog-only
            {{- end }}
            {{- range $restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "covey.container" . | nindent 10 }}
      {{- end }}
      containers:
        - name: covey
          command:
            - sh
            - -ec
            - |
              if [ -n "$INIT" ] && [ "$POD" = {{ .Release.Name }}-0 ]; then set -- --init "$INIT"; else set -- --join "$JOIN"; fi
              {{- if not .suffix }}
              # Only this pod has its address, so an empty volume means that the former one is lost.
              if [ "$1" = --join ]; then export COVEY_REPLACE="${COVEY_REPLACE:-true}"; fi
              {{- end }}
              exec covey start --zone "${ZONE:-a}" "$@"
          ports:
            - {name: api, containerPort: 7400}
            - {name: peers, containerPort: 7401}
          # Recovery from corruption rewrites the databases, which may take an hour.
          startupProbe:
            httpGet: {path: /v2/health/live, port: api, scheme: {{ $scheme }}}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /v2/health/live, port: api, scheme: {{ $scheme }}}
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /v2/health/ready, port: api, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
            {{- if semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version }}
            # These versions ignore minReadySeconds in a Parallel rollout, so readiness itself takes those 30 seconds.
            successThreshold: 7
            {{- end }}
          {{- include "covey.container" . | nindent 10 }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with .Values.tlsSecret }}
        - {name: tls, secret: {secretName: {{ . | quote }}, defaultMode: 0440}}
        {{- end }}
        {{- with .Values.backup.keySecret }}
        - {name: backup-key, secret: {secretName: {{ . | quote }}, defaultMode: 0440}}
        {{- end }}
        {{- with .Values.alertReceiversSecret }}
        - {name: alert-receivers, secret: {secretName: {{ . | quote }}, defaultMode: 0440}}
        {{- end }}
        {{- with $oidc.caConfigMap }}
        - {name: oidc-ca, configMap: {name: {{ . | quote }}}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .pool.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .pool.storage.size }}}
{{- end }}
