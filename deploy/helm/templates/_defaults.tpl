{{/*
Completes .Values after `helm upgrade --reuse-values`, which replaces this chart's defaults with those of the installed one.
Values that have every top-level key are left alone, so that null still removes a nested default. That includes the values
of chart 0.3, which lack only `restore`: the templates accept its absence.
*/}}
{{- define "covey.defaults" -}}
{{- $added := .Files.Get "added-values.yaml" | fromYaml }}
{{- range keys (omit $added "restore") }}
{{- if not (hasKey $.Values .) }}
{{- $_ := merge $.Values $added }}
{{- end }}
{{- end }}
{{- end }}
