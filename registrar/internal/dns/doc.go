// Package dns is mesh DNS: the process `registrar dns` (Run), and the client with which
// `registrar run` sends its table to it (Client).
//
// They are two processes because they have different lifetimes. The DNS process is part of
// the data plane: pods depend on it for every name that they look up. So it is updated
// rarely, continues while the registrar is unavailable, and starts from its last table on
// disk. Its parts are in the sub-packages:
//
//	table      names, addresses and pods, and the file with the last table
//	responder  decides how to handle a query; pure
//	forward    queries for names outside the mesh, to upstream resolvers
//	pods       the sockets in the pods' network namespaces
//
// The table is synchronized with the protocol api/dns/v1. This package contains its client and server and the
// process itself, and selects the entries of a pod's resolv.conf to forward to. It makes no
// decisions about queries.
package dns
