// Package testdata embeds the files that tests of several packages and the pages under
// docs share.
package testdata

import "embed"

// Releases has a directory for each earlier release, with the data that its binaries stored. releases/README.md describes
// the files.
//
//go:embed releases
var Releases embed.FS

// Pods are the manifests of the sample services, in the pods directory.
//
//go:embed pods/*.yaml
var Pods embed.FS

// Annotations lists annotations of pods with the ports that they mean, or with the error that
// refuses them, as YAML.
//
//go:embed annotations/values.yaml
var Annotations []byte

// CNI has the lists that primary CNI plugins install, cni/<plugin>.conflist, and a result of
// each version of the specification, cni/result-<version>.json.
//
//go:embed cni
var CNI embed.FS
