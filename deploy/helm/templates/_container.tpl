{{/* The fields that a node's container shares with the one that restores its volume. Takes the argument of covey.pool. */}}
{{- define "covey.container" -}}
{{- $domain := printf "%s%s-nodes.%s.svc" .Release.Name .suffix .Release.Namespace }}
{{- $seeds := printf "%s-nodes.%s.svc" .Release.Name .Release.Namespace }}
{{- $oidc := .Values.oidc -}}
image: {{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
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
{{- end }}
