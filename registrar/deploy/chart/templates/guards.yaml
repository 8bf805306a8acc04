{{- /* Refuses values that would break the mesh, before anything is changed. It renders no object. */}}
{{- $v := .Values }}
{{- /* helm template and helm lint use the default namespace, and find no object. */}}
{{- if and (eq .Release.Namespace "default") (lookup "v1" "Namespace" "" "default") }}
{{- fail "pods in the mesh's namespace cannot join the mesh, so do not install it in \"default\": add --namespace portolan-system --create-namespace" }}
{{- end }}
{{- if and $v.federation.enabled $v.spire.enabled }}
{{- fail "federation.enabled and spire.enabled are both true, but federation needs certificates from portolan-signer: disable one of them" }}
{{- end }}
{{- if and $v.spire.enabled (or $v.signer.issuerSecret $v.signer.extraRootsConfigMap) }}
{{- fail "signer.issuerSecret and signer.extraRootsConfigMap need portolan-signer, which spire.enabled removes: unset them, or disable SPIRE" }}
{{- end }}
{{- if or (eq ($v.signer.issuerSecret | default "") "portolan-ca") (eq ($v.signer.extraRootsConfigMap | default "") "portolan-roots") }}
{{- fail "the signer writes the Secret portolan-ca and the ConfigMap portolan-roots itself: choose other names for signer.issuerSecret and signer.extraRootsConfigMap" }}
{{- end }}
{{- if and $v.federation.loadBalancer.enabled (not $v.federation.enabled) }}
{{- fail "federation.loadBalancer.enabled is true, but federation.enabled is false: set both" }}
{{- end }}
{{- with $v.telemetry }}
{{- $endpoint := .endpoint | default "" }}
{{- if and (or .spans (ne (.logs | default "off") "off")) (not $endpoint) }}
{{- fail "telemetry.logs and telemetry.spans need a receiver: set telemetry.endpoint" }}
{{- end }}
{{- if and (hasPrefix "https:" $endpoint) (not .caConfigMap) }}
{{- fail (printf "telemetry.endpoint is %s, but the image has no CA certificates: set telemetry.caConfigMap" $endpoint) }}
{{- end }}
{{- if regexMatch "/v1/(logs|traces)/*$" $endpoint }}
{{- fail (printf "telemetry.endpoint is %s: remove /v1/%s, which the registrar appends" $endpoint (base $endpoint)) }}
{{- end }}
{{- if regexMatch (printf `(?i)^https?://[^/]*\.%s\.?(:|/|$)` (regexQuoteMeta $v.meshDomain)) $endpoint }}
{{- fail (printf "telemetry.endpoint is %s, but the registrar cannot call a mesh hostname: use the name of a Kubernetes Service" $endpoint) }}
{{- end }}
{{- end }}
{{- $now := now }}
{{- if gt (sub (mustDateModify $v.svidLifetime $now | unixEpoch) (unixEpoch $now)) 86400 }}
{{- fail (printf "svidLifetime is %s: use at most 24h" $v.svidLifetime) }}
{{- end }}
{{- $wanted := include "portolan.settings" . | fromYaml }}
{{- /* The schema cannot check this value, because it can also come from the running mesh. */}}
{{- if not (has $wanted.servicesPort (list "" "target" "15009")) }}
{{- fail (printf "services.port is %s: set it to target or 15009" $wanted.servicesPort) }}
{{- end }}
{{- if gt (regexFind "[0-9]+$" $wanted.metricsAddress | atoi) 65535 }}
{{- fail (printf "metricsAddress is %s: use a port up to 65535" $wanted.metricsAddress) }}
{{- end }}

{{- /*
The rest compares the values with the running mesh, to find those that a user has forgotten. An installation that finds a mesh
is taking over from Kustomize, so every setting must stay. An upgrade must keep the addresses, and must not reset a path or
a list of namespaces.
*/}}
{{- if not $v.allowDisruptiveChange }}
{{- $changes := list }}
{{- $fixed := list "meshDomain" "vipRange" "vipRange6" }}
{{- range $key, $default := dict "flatNamespaces" "default" "bypassNamespaces" "kube-system" }}
{{- if eq (get $v $key | join ",") $default }}{{ $fixed = append $fixed $key }}{{ end }}
{{- end }}
{{- $daemonSet := lookup "apps/v1" "DaemonSet" .Release.Namespace "portolan-registrar" }}
{{- /* If a registrar is not ready, the current paths may be the mistake. */}}
{{- if not ($daemonSet.status).numberUnavailable }}
{{- $given := dict "cniConfDir" $v.cniConfDir "cniBinDir" $v.cniBinDir "criSocket" $v.criSocket "criSocketDir" (or $v.criSocketDir $v.criSocket) }}
{{- range $key, $default := dict "cniConfDir" "/etc/cni/net.d" "cniBinDir" "/opt/cni/bin" "criSocket" "/run/containerd/containerd.sock"
  "criSocketDir" "/run/containerd" "runtimeNetnsDir" "/run/netns" }}
{{- if and (eq (get $wanted $key) $default) (not (get $given $key)) }}{{ $fixed = append $fixed $key }}{{ end }}
{{- end }}
{{- end }}
{{- $running := (lookup "v1" "ConfigMap" .Release.Namespace "portolan").data | default dict }}
{{- /* These namespaces are a set, to which the registrar adds its own. */}}
{{- range $settings := list $running $wanted }}
{{- if hasKey $settings "bypassNamespaces" }}
{{- $_ := set $settings "bypassNamespaces" (append (splitList "," $settings.bypassNamespaces) $.Release.Namespace | compact | uniq | sortAlpha | join ",") }}
{{- end }}
{{- end }}
{{- range $key, $current := $running }}
{{- if and (hasKey $wanted $key) (ne (get $wanted $key) $current) (or $.Release.IsInstall (has $key $fixed)) }}
{{- $value := get (dict "ingress" "federation.ingress" "sessionNames" "federation.sessionNames" "servicesPort" "services.port") $key | default $key }}
{{- $changes = append $changes (printf "%s from %q to %q" $value $current (get $wanted $key)) }}
{{- end }}
{{- end }}
{{- with $daemonSet }}
{{- $registrar := first .spec.template.spec.containers }}
{{- range $component, $flag := dict "federation" "--federation-peers" "spire" "--identity=spire" }}
{{- if and (has $flag $registrar.args) (not (get $v $component).enabled) (not (has $flag $v.registrar.extraArgs)) }}
{{- $changes = append $changes (printf "%s.enabled from true to false" $component) }}
{{- end }}
{{- end }}
{{- if and (include "portolan.isUnpublished" $v.image.repository) (not (include "portolan.isUnpublished" $registrar.image)) }}
{{- $changes = append $changes (printf "the image from %q to the default image.repository" $registrar.image) }}
{{- end }}
{{- end }}
{{- with lookup "apps/v1" "Deployment" .Release.Namespace "portolan-signer" }}
{{- $args := join " " (first .spec.template.spec.containers).args }}
{{- range $key, $flag := dict "issuerSecret" "--issuer-secret" "extraRootsConfigMap" "--extra-roots-configmap" }}
{{- if and (contains $flag $args) (not (get $v.signer $key)) (not (contains $flag (join " " $v.signer.extraArgs))) }}
{{- $changes = append $changes (printf "signer.%s to none" $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $changes }}
{{- fail (printf "the running mesh would change %s: pass the current values, or set allowDisruptiveChange=true" (join ", and " .)) }}
{{- end }}
{{- end }}
