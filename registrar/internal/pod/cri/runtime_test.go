package cri

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	runtimev1 "k8s.io/cri-api/pkg/apis/runtime/v1"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// fakeRuntime is a CRI server with these sandboxes.
type fakeRuntime struct {
	runtimev1.UnimplementedRuntimeServiceServer
	sandboxes map[string]*runtimev1.PodSandboxStatusResponse
	order     []string
}

func (s *fakeRuntime) ListPodSandbox(_ context.Context, req *runtimev1.ListPodSandboxRequest) (*runtimev1.ListPodSandboxResponse, error) {
	if req.GetFilter().GetState().GetState() != runtimev1.PodSandboxState_SANDBOX_READY {
		return nil, status.Error(codes.InvalidArgument, "all states are asked for")
	}
	out := &runtimev1.ListPodSandboxResponse{}
	for _, id := range s.order {
		out.Items = append(out.Items, &runtimev1.PodSandbox{
			Id: id, Metadata: &runtimev1.PodSandboxMetadata{Name: id},
			Annotations: map[string]string{"example.com/large": strings.Repeat("a", 1<<20)}, // more than 4 MB together
		})
	}
	return out, nil
}

func (s *fakeRuntime) PodSandboxStatus(ctx context.Context, req *runtimev1.PodSandboxStatusRequest) (*runtimev1.PodSandboxStatusResponse, error) {
	switch req.GetPodSandboxId() { // simulates the sandbox's process
	case "crashed":
		return nil, status.Error(codes.Unknown, "failed to get sandbox container task: ttrpc: closed")
	case "hangs":
		<-ctx.Done()
		return nil, ctx.Err()
	}
	st, ok := s.sandboxes[req.GetPodSandboxId()]
	if !ok {
		return nil, status.Error(codes.NotFound, "no such sandbox")
	}
	if !req.GetVerbose() {
		st.Info = nil
	}
	return st, nil
}

func newSandbox(id string, mode runtimev1.NamespaceMode, info string) *runtimev1.PodSandboxStatusResponse {
	return &runtimev1.PodSandboxStatusResponse{
		Status: &runtimev1.PodSandboxStatus{
			Id:          id,
			Metadata:    &runtimev1.PodSandboxMetadata{Namespace: "shop", Name: "pod-" + id, Uid: "u-" + id},
			Network:     &runtimev1.PodSandboxNetworkStatus{Ip: "10.1.0.2", AdditionalIps: []*runtimev1.PodIP{{Ip: "fd00::2"}}},
			Linux:       &runtimev1.LinuxPodSandboxStatus{Namespaces: &runtimev1.Namespace{Options: &runtimev1.NamespaceOption{Network: mode}}},
			Annotations: map[string]string{"aether.io/managed": "false"},
		},
		Info: map[string]string{"info": info},
	}
}

// List returns the sandboxes that have their own network, without their original annotations. A sandbox that is gone,
// crashed, hung or invalid does not affect the others.
func TestList(t *testing.T) {
	t.Parallel()
	const good = `{"pid":7,"runtimeSpec":{"linux":{"namespaces":[{"type":"pid"},{"type":"network","path":"/run/netns/cni-1"}]}},"config":{"dns_config":{"servers":["10.96.0.10"],"searches":["a.test"],"options":["ndots:5"]}}}`
	s := &fakeRuntime{order: []string{"gone", "crashed", "hangs", "node", "odd", "good", "blank", "docker"}, sandboxes: map[string]*runtimev1.PodSandboxStatusResponse{
		"node":  newSandbox("node", runtimev1.NamespaceMode_NODE, good),
		"odd":   newSandbox("odd", runtimev1.NamespaceMode_POD, `not JSON`),
		"blank": newSandbox("blank", runtimev1.NamespaceMode_POD, `{"runtimeSpec":{"linux":{"namespaces":[{"type":"network"}]}}}`),
		"good":  newSandbox("good", runtimev1.NamespaceMode_POD, good),
		// cri-dockerd returns no additional fields in a verbose status.
		"docker": newSandbox("docker", runtimev1.NamespaceMode_POD, ""),
	}}
	socket := filepath.Join(t.TempDir(), "runtime.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	srv := grpc.NewServer()
	runtimev1.RegisterRuntimeServiceServer(srv, s)
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(srv.Stop)

	r, err := Open(socket, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	got, err := r.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := []*cniv1.AddRequest{{
		Attachment: &cniv1.Attachment{ContainerId: "good", Ifname: "eth0"}, Network: "cri", Netns: "/run/netns/cni-1", RuntimeNetns: "/run/netns/cni-1",
		Addresses: []string{"10.1.0.2", "fd00::2"},
		CniArgs:   map[string]string{"K8S_POD_NAMESPACE": "shop", "K8S_POD_NAME": "pod-good", "K8S_POD_UID": "u-good"},
		DnsConfig: &cniv1.DNSConfig{Servers: []string{"10.96.0.10"}, Searches: []string{"a.test"}},
	}}
	for _, id := range []string{"blank", "docker"} { // the runtime does not return their netns
		want = append(want, &cniv1.AddRequest{
			Attachment: &cniv1.Attachment{ContainerId: id, Ifname: "eth0"}, Network: "cri", Addresses: []string{"10.1.0.2", "fd00::2"},
			CniArgs: map[string]string{"K8S_POD_NAMESPACE": "shop", "K8S_POD_NAME": "pod-" + id, "K8S_POD_UID": "u-" + id},
		})
	}
	if d := cmp.Diff(want, got, protocmp.Transform()); d != "" {
		t.Errorf("sandboxes (-want +got):\n%s", d)
	}
	s.sandboxes["good"].Info[infoKey] = `{"runtimeSpec":{"linux":{"namespaces":[{"type":"network","path":"/run/netns/cni-1"}]}}}`
	if got, err := r.List(t.Context()); err != nil || got[0].GetDnsConfig() != nil {
		t.Errorf("of a runtime that does not return the kubelet's request: %v, %v", got, err)
	}
	s.order = nil
	if _, err := r.List(t.Context()); err == nil || !strings.Contains(err.Error(), socket+" reports no pods") {
		t.Errorf("another runtime than the kubelet's: %v", err)
	}
	srv.Stop()
	if _, err := r.List(t.Context()); err == nil {
		t.Error("an unavailable runtime is no error")
	}
}
