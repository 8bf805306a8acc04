package model

import (
	"crypto/sha256"
	"encoding/hex"
	"regexp"
)

// AffinityKey marks a pod whose Envoy accepts an SNI that lists its result of NameReplicas.
const AffinityKey = "aether.io/affinity"

// MaxAffinityWorkloads is how many results of NameReplicas fit in an SNI.
const MaxAffinityWorkloads = 24

// replicaSuffix matches what tells a controller's pods apart: a StatefulSet's ordinal, or the random characters that the
// API server appends to generateName.
var replicaSuffix = regexp.MustCompile(`(-[0-9]+|-?[bcdfghjklmnpqrstvwxz2456789]{5})$`)

// NameReplicas returns eight hexadecimal digits that the pods of one ReplicaSet, StatefulSet or DaemonSet share. They come from
// the pod's namespace/name alone, which both its own node and an EndpointSlice know. All releases must agree on the result.
func NameReplicas(pod string) string {
	sum := sha256.Sum256([]byte(replicaSuffix.ReplaceAllString(pod, "")))
	return hex.EncodeToString(sum[:4])
}
