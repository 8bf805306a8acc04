package federation

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamletdiscovery "github.com/portolan-mesh/portolan/api/hamlet/discovery/v1alpha2"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// foreignConsumer is a peer of another implementation. It verifies the owner's address in the session
// certificate, and does not retry calls.
type foreignConsumer struct {
	federationv1alpha1.Peer
	certificate tls.Certificate
	stream      grpc.BidiStreamingClient[hamletdiscovery.BidirectionalStream, hamletdiscovery.BidirectionalStream]
}

func newForeignConsumer(t *testing.T, name string) *foreignConsumer {
	t.Helper()
	domain := name + ".example"
	ca := newAuthority(t, domain)
	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.root.Raw})
	return &foreignConsumer{
		Name: name, TrustDomain: domain, Roots: string(roots), Session: &federationv1alpha1.Session{},
		certificate: ca.issue(t, federationv1alpha1.SessionIdentity(domain)),
	}
}

// subscribe opens the session from the consumer's node. It fails until the owner has read its file.
func (c *foreignConsumer) subscribe(ctx context.Context, t *testing.T, p testPair) error {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AddCert(readAuthority(t, p.Owner).root)
	conn, err := grpc.NewClient("passthrough:///"+meshes.Sessions,
		grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{c.certificate}})),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return p.Consumer.Dial(ctx, address) }))
	if err != nil {
		return err
	}
	if c.stream, err = hamletdiscovery.NewDiscoveryServiceClient(conn).EstablishStream(ctx); err == nil {
		err = c.stream.Send(&hamletdiscovery.BidirectionalStream{Request: &hamletdiscovery.StreamRequest{ResourceUrl: hamlettypes.URL}})
	}
	if err == nil {
		_, err = c.stream.Recv() // the owner's subscription
	}
	if err != nil {
		_ = conn.Close()
		return err
	}
	t.Cleanup(func() { _ = conn.Close() })
	return nil
}

// awaitOffer acknowledges responses until one offers a service, and returns the SNI of its default port.
func (c *foreignConsumer) awaitOffer() (string, error) {
	for {
		frame, err := c.stream.Recv()
		if err != nil {
			return "", err
		}
		response := frame.GetResponse()
		if response == nil {
			continue
		}
		ack := &hamletdiscovery.StreamRequest{ResourceUrl: hamlettypes.URL, ResponseNonce: response.GetNonce(), Status: &status.Status{}}
		if err := c.stream.Send(&hamletdiscovery.BidirectionalStream{Request: ack}); err != nil {
			return "", err
		}
		if response.GetOperation() != hamletdiscovery.StreamResponse_UPSERT {
			continue
		}
		var service hamlettypes.FederatedService
		if err := response.GetResource().UnmarshalTo(&service); err != nil {
			return "", err
		}
		return service.GetInstances()[0].GetMetadata()[hamlettypes.MetadataSNI], nil
	}
}

// A peer that calls a service the moment it is offered succeeds on the first attempt: with a new ingress
// listener, with roots that Envoy has not loaded yet, and after the export was withdrawn and restored.
func TestFirstCall(t *testing.T) {
	p := startPair(t, 4)
	consumers := []*foreignConsumer{newForeignConsumer(t, "first"), newForeignConsumer(t, "second"), newForeignConsumer(t, "third")}
	exportTo := func(only *foreignConsumer) {
		t.Helper()
		config := federationv1alpha1.Config{Ingress: []string{meshes.Ingress}}
		for _, c := range consumers {
			peer := c.Peer
			if c == only {
				peer.Exports = []federationv1alpha1.Export{{Service: "payments.shop"}}
			}
			config.Peers = append(config.Peers, peer)
		}
		if err := p.Owner.Federate(config); err != nil {
			t.Fatal(err)
		}
	}
	exportTo(nil)
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	for _, c := range consumers {
		wait.Within(t, waitTimeout, func() string { return describeMismatch(fmt.Sprint(c.subscribe(ctx, t, p)), "<nil>") })
	}
	for round := range 2 * len(consumers) {
		c := consumers[round%len(consumers)]
		exportTo(c)
		sni, err := c.awaitOffer()
		if err != nil {
			t.Fatal(err)
		}
		if got, err := callOverTLS(ctx, p.Consumer, meshes.Ingress, newClientTLS(sni, c.certificate), true); err != nil || got.Port != 8080 {
			t.Errorf("round %d: got %+v, %v", round, got, err)
		}
	}
}
