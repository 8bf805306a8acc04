package tcpcheck

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"

	"github.com/mdlayher/socket"
)

// http2Preface is the client's connection preface with empty settings. A server responds to it without a request.
const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// Handshake is a test of whether an inbound listener of Envoy accepts a client certificate.
type Handshake struct {
	// Netns and To are like the parameters of Connect.
	Netns string
	To    netip.AddrPort
	// ServerName must select an HTTP filter chain, because a raw TCP chain would connect to the application.
	ServerName  string
	Certificate tls.Certificate
}

// Run returns the TLS alert with which Envoy rejects the certificate, or "" if Envoy accepts it. An error means that
// Envoy has done neither. Run sends no request.
func (h Handshake) Run(ctx context.Context) (alert string, err error) {
	raw, address, err := prepareSocket(h.Netns, h.To, chooseMark(h.To))
	if err != nil {
		return "", err
	}
	defer func() { _ = raw.Close() }() // the result is known by then
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	if _, err := raw.Connect(ctx, address); err != nil {
		return "", err
	}
	conn := tls.Client(stream{raw}, &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: h.ServerName, NextProtos: []string{"h2"},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &h.Certificate, nil },
		InsecureSkipVerify:   true, //nolint:gosec // the test is about the server's verdict, and exchanges no data
	})
	if err := conn.HandshakeContext(ctx); err != nil {
		return "", err
	}
	// In TLS 1.3, the client finishes its handshake before the server has verified it.
	_, _ = io.WriteString(conn, http2Preface) // the read returns the alert that explains a failed write
	_, err = conn.Read(make([]byte, 1))
	if remote, ok := errors.AsType[*net.OpError](err); ok && remote.Op == "remote error" {
		return strings.TrimPrefix(remote.Err.Error(), "tls: "), nil
	}
	return "", err
}

// stream makes a socket a net.Conn. crypto/tls does not use the addresses.
type stream struct{ *socket.Conn }

func (stream) LocalAddr() net.Addr  { return &net.TCPAddr{} }
func (stream) RemoteAddr() net.Addr { return &net.TCPAddr{} }
