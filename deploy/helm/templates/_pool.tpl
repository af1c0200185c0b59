{{/* The StatefulSet of a pool. `.pool` has its size, storage, resources and scheduling; `.suffix` is as in covey.selector. */}}
{{- define "covey.pool" -}}
{{- $name := printf "%s%s" .Release.Name .suffix }}
{{- $domain := printf "%s-nodes.%s.svc" $name .Release.Namespace }}
{{- $seeds := printf "%s-nodes.%s.svc" .Release.Name .Release.Namespace }}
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
      containers:
        - name: covey
          image: {{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          command:
            - sh
            - -ec
            - |
              if [ -n "$INIT" ] && [ "$POD" = {{ .Release.Name }}-0 ]; then set -- --init "$INIT"; else set -- --join "$JOIN"; fi
              exec covey start --zone "${ZONE:-a}" "$@"
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: INIT, value: {{ .Values.init | quote }}}
            # Always the first three nodes, so that scaling up does not restart running pods.
            - name: JOIN
              value: {{ range $number := until 3 }}{{ if $number }},{{ end }}{{ $.Release.Name }}-{{ $number }}.{{ $seeds }}:7400{{ end }}
            - {name: COVEY_DATA_DIR, value: /var/lib/covey/node}
            - {name: COVEY_API_LISTEN, value: "0.0.0.0:7400"}
            - {name: COVEY_PEER_LISTEN, value: "0.0.0.0:7401"}
            - {name: COVEY_API_ADVERTISE, value: "$(POD).{{ $domain }}:7400"}
            - {name: COVEY_PEER_ADVERTISE, value: "$(POD).{{ $domain }}:7401"}
            - {name: COVEY_REGION, value: {{ .Values.region | quote }}}
            - {name: COVEY_LOG_FORMAT, value: json}
            {{- if .suffix }}
            - {name: COVEY_SERVE_ONLY, value: "true"}
            {{- else if .Values.init }}
            - {name: COVEY_INIT_GROUPS, value: {{ .Values.groups | int | quote }}}
            - {name: COVEY_INIT_REPLICATION_FACTOR, value: {{ .Values.replicationFactor | int | quote }}}
            {{- end }}
            {{- with .Values.backup.allow }}
            - {name: COVEY_ALLOW_BACKUP, value: {{ join " " . | quote }}}
            {{- end }}
            {{- if .Values.backup.keySecret }}
            - {name: COVEY_BACKUP_KEY_FILE, value: /etc/covey/backup/backup.key}
            {{- end }}
            {{- if .Values.alertReceiversSecret }}
            - {name: COVEY_ALERT_RECEIVERS, value: /etc/covey/alerts/receivers.yaml}
            {{- end }}
            {{- with $oidc.issuers }}
            - {name: COVEY_OIDC_ISSUERS, value: {{ toJson . | quote }}}
            {{- end }}
            {{- if .Values.insecure }}
            - {name: COVEY_INSECURE, value: "true"}
            {{- else }}
            - {name: COVEY_TLS_CA, value: /etc/covey/tls/ca.crt}
            - {name: COVEY_TLS_CERT, value: /etc/covey/tls/$(POD).crt}
            - {name: COVEY_TLS_KEY, value: /etc/covey/tls/$(POD).key}
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          envFrom: {{ toJson .Values.envFrom }}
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
          resources: {{ toJson .pool.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/covey}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tlsSecret }}
            - {name: tls, mountPath: /etc/covey/tls, readOnly: true}
            {{- end }}
            {{- if .Values.backup.keySecret }}
            - {name: backup-key, mountPath: /etc/covey/backup, readOnly: true}
            {{- end }}
            {{- if .Values.alertReceiversSecret }}
            - {name: alert-receivers, mountPath: /etc/covey/alerts, readOnly: true}
            {{- end }}
            {{- if $oidc.caConfigMap }}
            - {name: oidc-ca, mountPath: /etc/covey/oidc, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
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
