package model

// The reasons of problems. They are also the reasons of the Kubernetes events. `make generate` copies the first paragraph of
// each comment to docs/reference/events.md.
const (
	// ReasonUnmeshed means that the pod is configured for Kubernetes Services or for the mesh, but does not use it, or cannot start.
	ReasonUnmeshed = "NotMeshed"
	// ReasonTargetClosed means that the pod is Ready and uses the mesh for Services, but nothing listens on a Service's
	// `targetPort`. The event is recorded after a minute.
	ReasonTargetClosed = "TargetPortClosed"
	// ReasonInvalid means that an annotation or label has an invalid value. The event is also recorded on a Service or
	// Namespace. See docs/reference/annotations.md#empty-and-truncated-values.
	ReasonInvalid = "InvalidAnnotation"
	// ReasonPending means that an annotation change takes effect only when the pod is recreated.
	ReasonPending = "PendingAnnotation"
	// ReasonUnknown means that the mesh does not recognize an annotation key, or reads it only on other objects.
	ReasonUnknown = "UnknownAnnotation"
	// ReasonMisplaced means that a label or annotation has no effect where it is. The event is also recorded on a Namespace.
	// See docs/reference/annotations.md#keys-in-the-wrong-place.
	ReasonMisplaced = "MisplacedKey"
	// ReasonIneffective means that the pod asks for sticky sessions, but does not use the mesh for Kubernetes Services. See
	// docs/reference/load-balancing.md#sticky-sessions.
	ReasonIneffective = "IneffectiveAnnotation"
	// ReasonUndeclaredPort means that an entry names a port that its pods lack, such as their Service's port. The event is also
	// recorded on a Namespace. See docs/reference/annotations.md#which-port-number-a-key-takes.
	ReasonUndeclaredPort = "UndeclaredPort"
	// ReasonProtocol means that the application does not use the port's declared protocol, or a rate limit is on a port that
	// does not carry plain HTTP. See docs/reference/rate-limits.md#what-a-limit-does-not-cover.
	ReasonProtocol = "WrongProtocol"
	// ReasonUncounted means that the registrar cannot count or name the pod's outside calls. The calls still work. See
	// docs/reference/outside-calls.md.
	ReasonUncounted = "OutsideCallsNotCounted"
	// ReasonPortTaken means that the pod serves port 15007, which the mesh needs if `services.port` is `target`.
	ReasonPortTaken = "MeshPortInUse"
	// ReasonInvalidAccess means that the pod's or its namespace's access rule or dry run is invalid. See
	// docs/reference/access-rules.md#invalid-rules.
	ReasonInvalidAccess = "InvalidAccessRule"
	// ReasonNotEnforced means that the pod has an access rule that is not enforced.
	ReasonNotEnforced = "AccessRuleNotEnforced"
	// ReasonRuleRefused means that the pod cannot start, because its rule exceeds the memory for rules. See
	// docs/reference/access-rules.md#memory-for-rules.
	ReasonRuleRefused = "AccessRuleRefused"
	// ReasonLimitsRefused means that the pod's rate limits exceed the memory for rules, so they and its faults have no effect.
	// See docs/reference/access-rules.md#memory-for-rules.
	ReasonLimitsRefused = "RateLimitRefused"
	// ReasonDryRunRefused means that the pod's dry run exceeds the memory for rules. See
	// docs/reference/access-rules.md#memory-for-rules.
	ReasonDryRunRefused = "DryRunRefused"
	// ReasonOverriddenKey means that the pod is named after its ServiceAccount, and that name's key replaces the key for its
	// app label. See docs/reference/access-rules.md#which-pods-a-key-selects.
	ReasonOverriddenKey = "AccessRuleOverridden"
	// ReasonUnusedKey means that an access key is unknown or misses the pods that it is meant for. The event is recorded on a
	// Namespace. See docs/reference/access-rules.md#unused-keys.
	ReasonUnusedKey = "UnusedAccessRule"
	// ReasonPolicyBlocks means that the pod has an access rule, so it uses the mesh for Services although a NetworkPolicy lacks
	// port 15009. See docs/reference/port-15009.md#policies-for-port-15009.
	ReasonPolicyBlocks = "BlockedByNetworkPolicy"
	// ReasonPortsOpened means that a NetworkPolicy allows port 15009, which leads to ports that the policy closes. See
	// docs/reference/port-15009.md#policies-for-port-15009.
	ReasonPortsOpened = "PortsOpenedByMesh"
	// ReasonUndelivered means that the pod lost its network before a peer had read its last data. See
	// docs/reference/protocols.md#a-pod-exits-before-its-data-is-read.
	ReasonUndelivered = "DataNotDelivered"
	// ReasonNotChained means that the container runtime does not invoke the CNI plugin, so no pod on this node joins the mesh.
	// See docs/reference/platforms.md.
	ReasonNotChained = "PluginNotChained"
	// ReasonSettingsRefused means that the registrar runs with the previous domain or IP ranges instead of the
	// configured ones. See docs/reference/settings.md#domain-and-ip-ranges.
	ReasonSettingsRefused = "SettingsRefused"
	// ReasonNotListening means that the pod is Ready, but nothing listens on a port that it advertises.
	ReasonNotListening = "NotListening"
	// ReasonMerged means that the pod forms the service `default` together with an unrelated workload. See
	// docs/reference/hostnames.md#service-names.
	ReasonMerged = "MergedWorkloads"
	// ReasonIsolated means that the pod has an ingress policy and no access rule, so it refuses its mesh hostnames, or will
	// once `services.port` is `target`. See docs/reference/hostnames.md#networkpolicies.
	ReasonIsolated = "IsolatedByNetworkPolicy"
)
