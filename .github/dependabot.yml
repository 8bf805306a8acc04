# Envoy is updated by hand, because scripts/tools/envoy.txt and the image in registrar/deploy must change together.
version: 2
updates:
- package-ecosystem: gomod
  directories: [/]
  schedule: {interval: weekly}
  commit-message: {prefix: deps}
  groups: # a dependency belongs to the first group that matches
    kubernetes:
      patterns: [k8s.io/*, sigs.k8s.io/*]
    go:
      patterns: ['*']

# Go marks the module of a tool as indirect, and Dependabot skips indirect modules by default. The allow list names
# only the tools, so that each tool keeps the dependencies that it was released with.
- package-ecosystem: gomod
  directories: [/scripts/tools/*]
  schedule: {interval: monthly}
  commit-message: {prefix: tools}
  allow:
  - {dependency-type: all, dependency-name: fortio.org/fortio}
  - {dependency-type: all, dependency-name: github.com/anchore/syft}
  - {dependency-type: all, dependency-name: github.com/bufbuild/buf}
  - {dependency-type: all, dependency-name: github.com/cert-manager/cert-manager}
  - {dependency-type: all, dependency-name: github.com/cilium/cilium}
  - {dependency-type: all, dependency-name: github.com/containernetworking/cni}
  - {dependency-type: all, dependency-name: github.com/containernetworking/plugins}
  - {dependency-type: all, dependency-name: github.com/fluxcd/flagger}
  - {dependency-type: all, dependency-name: github.com/golangci/golangci-lint/v2}
  - {dependency-type: all, dependency-name: github.com/goreleaser/goreleaser/v2}
  - {dependency-type: all, dependency-name: github.com/open-telemetry/opentelemetry-collector-contrib/connector/servicegraphconnector}
  - {dependency-type: all, dependency-name: github.com/rhysd/actionlint}
  - {dependency-type: all, dependency-name: github.com/spiffe/spire}
  - {dependency-type: all, dependency-name: github.com/stefanprodan/podinfo}
  - {dependency-type: all, dependency-name: go.opentelemetry.io/collector/receiver/otlpreceiver}
  - {dependency-type: all, dependency-name: golang.org/x/vuln}
  - {dependency-type: all, dependency-name: gotest.tools/gotestsum}
  - {dependency-type: all, dependency-name: helm.sh/helm/v4}
  - {dependency-type: all, dependency-name: istio.io/istio}
  - {dependency-type: all, dependency-name: sigs.k8s.io/controller-tools}
  - {dependency-type: all, dependency-name: sigs.k8s.io/gateway-api/conformance}
  ignore:
  # GoReleaser must stay at 2.15.x, because later versions need Go 1.27.
  - dependency-name: github.com/goreleaser/goreleaser/v2
    versions: ['>= 2.16.0']
  groups:
    tools:
      patterns: ['*']

- package-ecosystem: gomod
  directories: [/scripts/lab/*]
  schedule: {interval: monthly}
  commit-message: {prefix: lab}
  allow:
  - {dependency-type: direct}
  - {dependency-type: all, dependency-name: github.com/containerd/containerd/v2}
  - {dependency-type: all, dependency-name: github.com/containernetworking/plugins}
  ignore:
  # Kubernetes is updated by hand, because hyperkube's replace directives must change with it (see scripts/lab/README.md).
  # etcd is linked into the same binary, and shares its client modules with Kubernetes.
  - dependency-name: k8s.io/*
  - dependency-name: go.etcd.io/*
  groups:
    lab:
      patterns: ['*']

- package-ecosystem: github-actions
  directories: [/]
  schedule: {interval: monthly}
  commit-message: {prefix: ci}
  groups:
    actions:
      patterns: ['*']
