{{- /*
The objects that the chart takes from the Kustomize manifests; make generate copies them to the directory generated. The CRDs
are here and not in a crds directory, because Helm never upgrades that directory.
*/}}
{{- $v := .Values }}
{{- $files := list "crd/endpoint.aether.io_serviceendpoints.yaml" "policy.yaml" "requestpolicy.yaml" "nodepolicy.yaml" "accesspolicy.yaml"
  "rbac/controller.yaml" "rbac/endpoints.yaml" "rbac/registrar.yaml" }}
{{- if not $v.spire.enabled }}{{ $files = append $files "rbac/signer.yaml" }}{{ end }}
{{- if eq $v.platform "gke" }}{{ $files = append $files "components/gke/quota.yaml" }}{{ end }}
{{- if eq $v.platform "openshift" }}{{ $files = append $files "components/openshift/rbac.yaml" }}{{ end }}
{{- if $v.federation.enabled }}
{{- $files = concat $files (list "components/federation/crd/federation.aether.io_importedservices.yaml"
  "components/federation/policy.yaml" "components/federation/rbac.yaml") }}
{{- end }}
{{- range $files }}
---
{{ $.Files.Get (print "generated/" .) | required (print "the chart lacks generated/" .) | replace "namespace: portolan-system" (printf "namespace: %q" $.Release.Namespace) }}
{{- end }}
{{- /*
Before these patch releases, any policy that matches a namespaced object can fail its creation in a new namespace with 404
(kubernetes/kubernetes#135352). A vendor's suffix, as in v1.33.7-eks-abc, must not count as a prerelease.
*/}}
{{- $version := regexFind `[0-9]+\.[0-9]+(\.[0-9]+)?` .Capabilities.KubeVersion.Version }}
{{- $isFixed := semverCompare "~1.32.11 || ~1.33.7 || >=1.34.3" $version }}
{{- $scope := $v.admissionScope | default (ternary "all" "namespaces" $isFixed) }}
{{- $namespaces := dict "apiGroups" (list "") "apiVersions" (list "v1") "operations" (list "CREATE" "UPDATE") "resources" (list "namespaces") }}
{{- range $file := list "keypolicy.yaml" "valuepolicy.yaml" "podpolicy.yaml" }}
{{- range $.Files.Get (print "generated/" $file) | required (print "the chart lacks generated/" $file) | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- if and (eq $scope "namespaces") $object.spec.matchConstraints }}
{{- if eq $file "podpolicy.yaml" }}
{{- $_ := set $object.spec.matchConstraints "objectSelector" (dict "matchLabels" (dict "app.kubernetes.io/part-of" "portolan")) }}
{{- else }}
{{- $_ := set $object.spec.matchConstraints "resourceRules" (list $namespaces) }}
{{- end }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- if $v.federation.enabled }}
{{- /* Users write the FederationPeers. Deleting their CRD would delete them, so Helm must never do that. */}}
{{- $crd := .Files.Get "generated/components/federation/crd/federation.aether.io_federationpeers.yaml" | fromYaml }}
{{- $_ := set $crd.metadata.annotations "helm.sh/resource-policy" "keep" }}
{{- /* Argo CD honors that policy when the Application is deleted, but not when it prunes. */}}
{{- $_ := set $crd.metadata.annotations "argocd.argoproj.io/sync-options" "Prune=false" }}
---
{{ toYaml $crd }}
{{- end }}
