{{/* A StatefulSet's name must leave room for the suffixes that Kubernetes adds. */}}
{{- define "latchkey.name" -}}
{{- ternary .Release.Name (printf "%s-latchkey" .Release.Name) (contains "latchkey" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "latchkey.selector" -}}
app.kubernetes.io/name: latchkey
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "latchkey.labels" -}}
{{ include "latchkey.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "latchkey.scheme" -}}
{{- if .Values.tls.secret }}https{{ else }}http{{ end -}}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "latchkey.domain" -}}
{{ include "latchkey.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end -}}

{{- define "latchkey.tokenSecret" -}}
{{ .Values.tokenSecret | default (printf "%s-token" (include "latchkey.name" .)) | quote }}
{{- end -}}

{{/* Changes whenever the StatefulSet's spec does. */}}
{{- define "latchkey.digest" -}}
{{ include "latchkey.statefulSetSpec" . | sha256sum | trunc 16 }}
{{- end -}}

{{/* The settings of every pod. */}}
{{- define "latchkey.pod" -}}
# Service links would add LATCHKEY_* variables, which the server reads as settings.
enableServiceLinks: false
automountServiceAccountToken: false
imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 2 }}
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations: {{- toYaml .Values.tolerations | nindent 2 }}
securityContext:
  runAsNonRoot: true
  {{- if not .Values.omitUserIDs }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{/* The settings of every container. */}}
{{- define "latchkey.container" -}}
image: {{ required "set image to one that you built from the Dockerfile" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* The labels of the other pods. The Services and the disruption budget must not select them. */}}
{{- define "latchkey.helperLabels" -}}
app.kubernetes.io/name: latchkey-helper
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* Kubernetes rejects a request above the limit, so the default limit yields to a higher request. */}}
{{- define "latchkey.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- $request := toString (($resources.requests).memory | default 0) -}}
{{- $unit := regexFind "[A-Za-z]*$" $request -}}
{{- $scale := get (dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776) $unit -}}
{{- if and (eq (toString ($resources.limits).memory) "4Gi") (gt (mulf (trimSuffix $unit $request) $scale) 4294967296.0) -}}
{{- $_ := unset $resources.limits "memory" -}}
{{- end -}}
{{ toJson $resources }}
{{- end -}}

{{- define "latchkey.helperResources" -}}
{{ (.Values.helpers).resources | default (dict "requests" (dict "cpu" "10m" "memory" "64Mi")) | toJson }}
{{- end -}}

{{/* The service account's credentials, as a volume that only some containers mount. */}}
{{- define "latchkey.accountVolume" -}}
- name: account
  projected:
    sources:
      - serviceAccountToken: {path: token}
      - configMap: {name: kube-root-ca.crt}
      - downwardAPI:
          items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]
{{- end -}}

{{/* Spreads the pods that match .selector over machines and zones. */}}
{{- define "latchkey.spread" -}}
{{- $labels := fromYaml .selector | toJson -}}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ eq (.Values.zoneSpread | default "preferred") "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector:
      matchLabels: {{ $labels }}
affinity:
  podAntiAffinity:
    {{- if eq .Values.antiAffinity "required" }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {{ $labels }}
    {{- end }}
    preferredDuringSchedulingIgnoredDuringExecution:
      {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
      - weight: 100
        podAffinityTerm:
          topologyKey: {{ . }}
          labelSelector:
            matchLabels: {{ $labels }}
      {{- end }}
{{- end -}}

{{/* The spec of a data volume's claim. */}}
{{- define "latchkey.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ quote .Values.storage.size }}}
{{- end -}}

{{/* The value of --initial-cluster. */}}
{{- define "latchkey.members" -}}
{{- $name := include "latchkey.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}
{{- $members = append $members (printf "%s-%d=%s://%s-%d.%s:2380" $name . (include "latchkey.scheme" $) $name . (include "latchkey.domain" $)) }}
{{- end }}
{{- join "," $members }}
{{- end -}}

{{/* Not empty if the chart creates the service account of the servers. */}}
{{- define "latchkey.createsAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if or $account.create (and (not $account.name) (or $account.annotations (eq (.Values.zoneFrom | default "pod") "node"))) -}}
true
{{- else if $account.annotations -}}
{{- fail "serviceAccount.annotations cannot change an existing account; set serviceAccount.create=true, or annotate it yourself" -}}
{{- end -}}
{{- end -}}

{{/* The service account of the servers and the restore Jobs. Empty for the namespace's default. */}}
{{- define "latchkey.accountName" -}}
{{- if (.Values.serviceAccount).name -}}
{{ quote .Values.serviceAccount.name }}
{{- else if include "latchkey.createsAccount" . -}}
{{ include "latchkey.name" . }}
{{- end -}}
{{- end -}}

{{/* That account, if the chart creates it. Helm's annotations let an installation adopt one that a restore left behind. */}}
{{- define "latchkey.account" -}}
{{- if include "latchkey.createsAccount" . }}
{{- $owner := dict "meta.helm.sh/release-name" .Release.Name "meta.helm.sh/release-namespace" .Release.Namespace }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "latchkey.accountName" . }}
  labels: {{- include "latchkey.labels" . | nindent 4 }}
    {{- if .Values.restoreFrom }}
    app.kubernetes.io/component: restore
    {{- end }}
  annotations: {{ merge $owner ((.Values.serviceAccount).annotations | default dict) | toJson }}
{{- end }}
{{- end -}}

{{/* The value of --auto-compaction-retention, or nothing. The number 0 is a value. */}}
{{- define "latchkey.retention" -}}
{{- if not (kindIs "invalid" .Values.compactionRetention) -}}
{{ toJson .Values.compactionRetention | trimAll "\"" }}
{{- end -}}
{{- end -}}

{{/* The value of --compact-near-quota. After --reuse-values from chart 1.0, compactNearQuota is absent and 1h was the default. */}}
{{- define "latchkey.compactNearQuota" -}}
{{- if kindIs "bool" .Values.compactNearQuota -}}
{{ .Values.compactNearQuota }}
{{- else -}}
{{- $retention := include "latchkey.retention" . -}}
{{- $inherited := and (not .Values.compactNearQuota) (eq $retention "1h") -}}
{{- $extra := list .Values.extraArgs .Values.extraEnv | toJson | regexMatch "(?i)auto.compaction.retention" -}}
{{ and (not $extra) (or (not $retention) $inherited) }}
{{- end -}}
{{- end -}}

{{- /*
Fails if a key of .values is within one edit or transposition of .name, ignoring case, "-" and "_".
Edits do not count for a short name, because they give unrelated words: "tld" is not "tls".
*/}}
{{- define "latchkey.rejectMisspelling" -}}
{{- $name := lower .name -}}
{{- $near := list $name -}}
{{- range $i, $letter := splitList "" $name -}}
{{- $before := substr 0 $i $name -}}
{{- $after := trimPrefix (print $before $letter) $name -}}
{{- $next := trunc 1 $after -}}
{{- $near = append $near (print $before $next $letter (trimPrefix $next $after)) -}}
{{- if gt (len $name) 4 -}}
{{- $near = append $near (printf "%s(.?|.%s|%s.)%s" $before $letter $letter $after) -}}
{{- end -}}
{{- end -}}
{{- range $given := keys .values -}}
{{- if and (ne $given $.name) (regexMatch (printf "^(%s)$" (join "|" $near)) (regexReplaceAll "[-_]" (lower $given) "")) -}}
{{- fail (printf "unknown value %s%s; use %s%s" $.path $given $.path $.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
