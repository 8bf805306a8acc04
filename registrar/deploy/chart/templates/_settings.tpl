{{/* The data of the ConfigMap portolan, as YAML. */}}
{{- define "portolan.settings" -}}
{{- $v := .Values }}
{{- $platforms := dict
  "crio" (dict "criSocket" "/run/crio/crio.sock")
  "gke" (dict "cniBinDir" "/home/kubernetes/bin")
  "k3s" (dict "cniConfDir" "/var/lib/rancher/k3s/agent/etc/cni/net.d" "cniBinDir" "/var/lib/rancher/k3s/data/cni" "criSocket" "/run/k3s/containerd/containerd.sock")
  "microk8s" (dict "cniConfDir" "/var/snap/microk8s/current/args/cni-network" "cniBinDir" "/var/snap/microk8s/current/opt/cni/bin" "criSocket" "/var/snap/microk8s/common/run/containerd.sock")
  "openshift" (dict "cniConfDir" "/etc/kubernetes/cni/net.d" "cniBinDir" "/var/lib/cni/bin" "criSocket" "/run/crio/crio.sock") }}
{{- $platform := get $platforms $v.platform | default dict }}
{{- $socket := coalesce $v.criSocket $platform.criSocket "/run/containerd/containerd.sock" }}
{{- $running := (lookup "v1" "ConfigMap" .Release.Namespace "portolan").data | default dict }}
{{- /* In a values file, YAML reads an unquoted off as false. */}}
{{- /* The stored values that --reuse-values carries along may lack outsideCalls. The function default would replace false too. */}}
{{- toYaml (dict
  "meshDomain" $v.meshDomain
  "flatNamespaces" (join "," $v.flatNamespaces)
  "vipRange" $v.vipRange
  "vipRange6" $v.vipRange6
  "bypassNamespaces" (append ($v.bypassNamespaces | default list) .Release.Namespace | uniq | join ",")
  "servicesPort" (coalesce ($v.services).port $running.servicesPort | default "" | toString)
  "shares" (coalesce $v.shares $running.shares "enforce")
  "svidLifetime" $v.svidLifetime
  "logLevel" $v.logLevel
  "accessLog" ($v.accessLog | default "off")
  "metricsAddress" ($v.metricsAddress | default "off")
  "outsideCalls" (ne (toString $v.outsideCalls) "false" | toString)
  "outsideHostLabel" ($v.outsideHostLabel | default false | toString)
  "dnsUpstream" (join "," $v.dnsUpstream)
  "ingress" (join "," $v.federation.ingress)
  "sessionNames" (join "," $v.federation.sessionNames)
  "cniConfDir" (coalesce $v.cniConfDir $platform.cniConfDir "/etc/cni/net.d")
  "cniBinDir" (coalesce $v.cniBinDir $platform.cniBinDir "/opt/cni/bin")
  "criSocket" $socket
  "criSocketDir" ($v.criSocketDir | default (dir $socket))
  "runtimeNetnsDir" $v.runtimeNetnsDir) }}
{{- end }}

{{/* Environment variables with the values of settings. Takes a list of setting names: logLevel becomes LOG_LEVEL. */}}
{{- define "portolan.settingsEnv" -}}
{{- range . }}
- {name: {{ regexReplaceAll "([A-Z])" . "_${1}" | upper }}, valueFrom: {configMapKeyRef: {name: portolan, key: {{ . }}}}}
{{- end }}
{{- end }}
