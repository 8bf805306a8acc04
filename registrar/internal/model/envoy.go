package model

// IngressListener is the name of Envoy's listener for other meshes that call with TLS.
const IngressListener = "ingress|exports"

// MaxUnusedSubscriptions is how many subscriptions to deleted clusters an Envoy may have before it should be replaced. Envoy never
// unsubscribes.
const MaxUnusedSubscriptions = 20_000

// EnvoyUse describes the requests and connections that an Envoy has in progress for one destination.
type EnvoyUse struct {
	// Attachment and Port identify the local application, for inbound traffic. For outbound traffic they are empty,
	// and Called is the name of the Envoy cluster, or namespace/name:port for a port that ejects failing pods.
	Attachment string `json:"attachment,omitempty"`
	Port       string `json:"port,omitempty"`
	Called     string `json:"called,omitempty"`
	// Count is the number of requests and raw TCP connections.
	Count int `json:"count"`
}
