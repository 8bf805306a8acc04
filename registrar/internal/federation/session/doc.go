// Package session exchanges services with other meshes using the Hamlet protocol. It knows nothing about
// services or policy. The owner side sends the objects of a Catalog, and the consumer side passes received
// objects to a Receiver.
//
// Either mesh may dial, and one stream carries both directions. Each side presents a certificate from its
// mesh's CA, which is checked against the identity and roots configured for that peer. A lost stream is
// reopened and the whole catalog is resent. Objects that are no longer in it are then deleted.
//
// Portolan meshes recognize each other by a gRPC header. Between them, the owner marks the end of its catalog,
// and up to 64 objects may be unacknowledged. Other implementations receive one object at a time, as the
// protocol requires, and the end of their catalog is inferred from a quiet period.
package session
