package hamlettypes

// Keys of Instance.metadata. They are case-insensitive, and are sent in this spelling.
const (
	// MetadataSNI is the server name that selects the instance at the owner's ingress.
	MetadataSNI = "SNI"
	// MetadataHostname selects the instance in requests without TLS.
	MetadataHostname = "HOSTNAME"
	// MetadataPort is the port by which clients call the instance.
	MetadataPort = "PORT"
	// MetadataApplication is the protocol inside TLS. MetadataDefault is "true" for the instance that receives
	// requests without a port, and "false" on every instance if there is no such instance. Both keys are
	// Portolan extensions.
	MetadataApplication = "APP_PROTOCOL"
	MetadataDefault     = "DEFAULT"
	// MetadataReady is "true" while a ready pod serves the port of a Kubernetes Service, and otherwise "false". It is a
	// Portolan extension.
	MetadataReady = "READY"
	// MetadataFrames is "true" if the instance's servers can negotiate the frames that carry the end or reset of a stream.
	// It is a Portolan extension.
	MetadataFrames = "FRAMES"
)

// Values of Instance.protocol.
const (
	ProtocolHTTP  = "HTTP"
	ProtocolHTTPS = "HTTPS"
	ProtocolGRPC  = "GRPC"
	ProtocolHTTP2 = "HTTP2"
	ProtocolMongo = "MONGO"
	ProtocolTCP   = "TCP"
	ProtocolTLS   = "TLS"
	ProtocolMTLS  = "MTLS"
)
