package egress

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

var now = time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)

// services has a Service with its EndpointSlices on each line. The nodes are 10.0.0.1 and 10.0.0.2.
const services = `
- {metadata: {namespace: default, name: kubernetes}, spec: {clusterIPs: [10.96.0.1], ports: [{name: https, port: 443, protocol: TCP}]}, Slices: [{ports: [{name: https, port: 6443}], endpoints: [{addresses: [10.0.0.1]}, {addresses: [172.16.0.9]}]}]}
- {metadata: {namespace: dns, name: dns}, spec: {clusterIPs: [10.96.0.10], ports: [{name: u, port: 53, protocol: UDP}, {name: t, port: 53, protocol: TCP}]}, Slices: [{ports: [{name: u, port: 5353}, {name: t, port: 5353}], endpoints: [{addresses: [10.5.0.9], targetRef: {kind: Pod}}]}]}
- {metadata: {namespace: legacy, name: pods}, spec: {clusterIPs: [10.96.0.20], ports: [{port: 80, protocol: TCP}]}, Slices: [{ports: [{port: 8080}], endpoints: [{addresses: [10.5.0.7], targetRef: {kind: Pod}}]}]}
- {metadata: {namespace: legacy, name: manual}, spec: {clusterIPs: [10.96.0.21], ports: [{name: a, port: 80, protocol: TCP}, {name: b, port: 81, protocol: TCP}]}, Slices: [{ports: [{name: b, port: 8081}, {name: a, port: 8080}], endpoints: [{addresses: [192.0.2.50]}]}]}
- {metadata: {namespace: legacy, name: agent}, spec: {clusterIPs: [10.96.0.22], ports: [{port: 80, protocol: TCP}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.80}]}}, Slices: [{ports: [{port: 8126}], endpoints: [{addresses: [10.0.0.2], targetRef: {kind: Pod}}]}]}
- {metadata: {namespace: legacy, name: headless}, spec: {clusterIP: None}, Slices: [{endpoints: [{addresses: [10.5.0.8], targetRef: {kind: Pod}}, {addresses: [192.0.2.60]}]}]}
`

// scene is the namespace shop on one node that has counted for two days.
type scene struct {
	Options
	report  model.OutsideReport
	network kubectl.Network
}

func newScene(t *testing.T) *scene {
	t.Helper()
	s := &scene{Query: outside.Query{Namespace: "shop"}, report: model.OutsideReport{
		Node: "node1", Time: now, Since: now.Add(-48 * time.Hour), PodCallers: map[string]string{},
		Coverage: &model.OutsideCoverage{Pods: map[string]model.CountedPod{}, Nameservers: []netip.AddrPort{netip.MustParseAddrPort("10.96.0.10:53")}},
	}}
	s.network.NodeAddresses = parseAddresses([]string{"10.0.0.1", "10.0.0.2"})
	s.network.PodRanges = []netip.Prefix{netip.MustParsePrefix("10.244.0.0/24")}
	if err := yaml.Unmarshal([]byte(services), &s.network.Services); err != nil {
		t.Fatal(err)
	}
	return s
}

func parseLabels(text string) labels.Set {
	set, err := labels.ConvertSelectorToLabelsMap(strings.ReplaceAll(text, "~", "app.kubernetes.io/"))
	if err != nil {
		panic(err)
	}
	return set
}

// addPod adds a pod of an owner such as "StatefulSet web". It is counted unless caller is empty. In labels, ~ stands for app.kubernetes.io/.
func (s *scene) addPod(owner, caller, podLabels string) *corev1.Pod {
	kind, name, _ := strings.Cut(owner, " ")
	p := corev1.Pod{
		Namespace: "shop", Name: fmt.Sprint(name, "-", len(s.network.Pods)), Labels: parseLabels(podLabels),
		OwnerReferences: []metav1.OwnerReference{{Kind: kind, Name: name, Controller: new(true)}},
	}
	if kind == "Job" {
		p.Labels[batchv1.JobNameLabel] = name
	}
	if caller != "" {
		s.report.Pods++
		s.report.PodCallers["shop/"+p.Name] = caller
		s.report.Coverage.Pods["shop/"+p.Name] = model.CountedPod{Caller: caller, Since: s.report.Since}
	}
	s.network.Pods = append(s.network.Pods, p)
	return &s.network.Pods[len(s.network.Pods)-1]
}

func (s *scene) addTemplate(kind, name, podLabels string) {
	s.network.Workloads = append(s.network.Workloads, kubectl.Workload{Kind: kind, Metadata: metav1.ObjectMeta{Name: name}, Template: metav1.ObjectMeta{Labels: parseLabels(podLabels)}})
}

// addCall adds an answered TCP row.
func (s *scene) addCall(caller string, kind model.OutsideKind, destination string, number uint16, addresses ...string) *model.OutsideCalls {
	s.report.Calls = append(s.report.Calls, model.OutsideCalls{
		Namespace: "shop", Caller: caller, Kind: kind, Destination: destination, Port: number, Protocol: model.OutsideTCP,
		Opened: 2, Unanswered: 1, LastSeen: now, Addresses: parseAddresses(addresses),
	})
	return &s.report.Calls[len(s.report.Calls)-1]
}

func (s *scene) observe(t *testing.T) Observation {
	t.Helper()
	o, err := Observe([]model.OutsideReport{s.report}, s.Options)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// propose passes on only the Services that the command would read.
func (s *scene) propose(t *testing.T) Proposal {
	t.Helper()
	o, network := s.observe(t), s.network
	isNeeded := o.SelectServices()
	network.Services = slices.DeleteFunc(slices.Clone(network.Services), func(s kubectl.RoutedService) bool { return !isNeeded(&s.Service) })
	return o.Propose(network)
}

// formatRules returns a line for each rule of the policies.
func formatRules(policies ...Policy) (lines []string) {
	for _, p := range policies {
		for _, r := range p.Spec.Egress {
			words := slices.Concat(r.ToEntities, r.ToCIDR)
			for _, peer := range r.To {
				if peer.IPBlock != nil {
					words = append(words, peer.IPBlock.CIDR)
				} else {
					words = append(words, "namespaces", metav1.FormatLabelSelector(peer.NamespaceSelector))
				}
			}
			for _, s := range r.ToEndpoints {
				words = append(words, "pods:"+s.MatchLabels[ciliumNamespaceLabel])
			}
			for _, name := range r.ToFQDNs {
				words = append(words, name.MatchName)
			}
			for _, o := range r.Ports {
				words = append(words, fmt.Sprint(o.Port, "/", *o.Protocol))
			}
			for _, ports := range r.ToPorts {
				for _, o := range ports.Ports {
					words = append(words, o.Port+"/"+string(o.Protocol))
				}
				for _, name := range ports.Rules["dns"] {
					words = append(words, "dns="+name.MatchPattern)
				}
			}
			lines = append(lines, strings.Join(words, " "))
		}
	}
	return lines
}

func wantMessages(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got the messages %q, want %q", got, want)
	}
}

// Each kind of destination becomes the rule that matches its calls after kube-proxy, in both kinds of policies.
func TestDestinations(t *testing.T) {
	t.Parallel()
	const host, service, address = model.OutsideHost, model.OutsideService, model.OutsideAddress
	for _, tt := range []struct {
		name             string
		kind             model.OutsideKind
		destination      string
		port             uint16
		addresses        string
		standard, cilium string
		warning          string
	}{
		{"host", host, "a.test", 443, "192.0.2.1", "192.0.2.1/32 443/TCP", "192.0.2.1/32 443/TCP; a.test 443/TCP", "a.test: allowed by address"},
		{"both families", host, "a.test", 443, "192.0.2.1 2001:db8::1", "192.0.2.1/32 2001:db8::1/128 443/TCP", "192.0.2.1/32 2001:db8::1/128 443/TCP; a.test 443/TCP", "a.test: seen at several"},
		{"wildcard", host, "*.test", 443, "192.0.2.1", "192.0.2.1/32 443/TCP", "192.0.2.1/32 443/TCP", "*.test: allowed by address"},
		{"address", address, "fe80::1%eth0", 25, "", "fe80::1/128 25/TCP", "fe80::1/128 25/TCP", "saw no lookup"},
		{"API server", service, "default/kubernetes", 443, "10.96.0.1", "10.96.0.1/32 443/TCP; 10.0.0.1/32 172.16.0.9/32 6443/TCP", "host kube-apiserver remote-node 6443/TCP", "the API server"},
		{"API server by name", host, "api.test", 6443, "172.16.0.9", "10.0.0.1/32 172.16.0.9/32 6443/TCP", "kube-apiserver 6443/TCP", "the API server"},
		{"kubelet beside it", address, "10.0.0.1", 10250, "", "10.0.0.1/32 10.0.0.2/32 10250/TCP", "host kube-apiserver remote-node 10250/TCP", "port 10250 of the nodes"},
		{"Service of pods", service, "legacy/pods", 80, "10.96.0.20", "", "", ""},
		{"Service without pods", service, "legacy/manual", 80, "10.96.0.21", "10.96.0.21/32 80/TCP; 192.0.2.50/32 8080/TCP", "192.0.2.50/32 8080/TCP", ""},
		{"host network", service, "legacy/agent", 80, "10.96.0.22", "10.96.0.22/32 80/TCP; 10.0.0.1/32 10.0.0.2/32 8126/TCP", "host remote-node 8126/TCP", "port 8126 of the nodes"},
		{"deleted Service", service, "legacy/gone", 80, "10.96.0.23", "", "", "Service legacy/gone port 80: no longer exists"},
		{"headless", host, "db-0.headless.legacy.svc.cluster.local", 5432, "10.5.0.8 10.5.0.99", "192.0.2.60/32 5432/TCP", "192.0.2.60/32 5432/TCP", ""},
		{"only like a Service", host, "headless.legacy.svc.test", 80, "192.0.2.1", "192.0.2.1/32 80/TCP", "192.0.2.1/32 80/TCP; headless.legacy.svc.test 80/TCP", "allowed by address"},
		{"pod IP", address, "10.244.0.5", 80, "", "", "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			s.addPod("StatefulSet web", "web", "app=web")
			s.addCall("web", tt.kind, tt.destination, tt.port, strings.Fields(tt.addresses)...)
			for isCilium, want := range map[bool]string{false: tt.standard, true: tt.cilium} {
				s.Cilium = isCilium
				p := s.propose(t)
				rules := slices.DeleteFunc(formatRules(p.Policies...), func(line string) bool { return strings.Contains(line, "53/") || !strings.Contains(line, "/TCP") })
				if got := strings.Join(rules, "; "); got != want || len(p.Policies) == 0 {
					t.Errorf("Cilium %t: got %q in %d policies, want %q", isCilium, got, len(p.Policies), want)
				}
				if !isCilium {
					wantMessages(t, p.Warnings, slices.DeleteFunc([]string{tt.warning}, func(w string) bool { return w == "" })...)
				}
			}
		})
	}
}

// A policy allows what the mesh does not count: all pods, each nameserver, and other meshes. Cilium sees the lookups only if it must.
func TestUncountedCalls(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.addPod("StatefulSet web", "web", "app=web").Spec.DNSConfig = &corev1.PodDNSConfig{Nameservers: []string{"2001:db8::53", "127.0.0.1"}}
	s.report.Coverage.Nameservers = append(s.report.Coverage.Nameservers, netip.MustParseAddrPort("169.254.20.10:53"))
	s.network.Ingresses = []kubectl.Ingress{{Address: "203.0.113.1", Port: 15443}, {Address: "gw.test", Port: 16443}}
	const servers, dns = "10.96.0.10/32 169.254.20.10/32 2001:db8::53/128", " 53/TCP 53/UDP"
	want := func(lines ...string) {
		t.Helper()
		if diff := cmp.Diff(lines, formatRules(s.propose(t).Policies...)); diff != "" {
			t.Error(diff)
		}
	}
	want("namespaces <none>", servers+dns, "203.0.113.1/32 15443/TCP", "16443/TCP")
	wantMessages(t, s.propose(t).Warnings, "port 16443: allowed at any address")

	s.network.Ingresses = nil
	s.Cilium = true
	want("pods:", "ingress unmanaged", servers+dns, "host"+dns)
	call := s.addCall("web", model.OutsideHost, "ntp.test", 123, "192.0.2.1")
	call.Protocol, call.Unanswered, call.OtherHosts = model.OutsideUDP, 0, []string{"time.test"}
	want("192.0.2.1/32 123/UDP", "pods:", "ingress unmanaged", servers+dns+" dns=*", "host"+dns+" dns=*", "pods:kube-system"+dns+" dns=*",
		"ntp.test time.test 123/UDP", "pods:dns 5353/TCP 5353/UDP dns=*")
	if first := s.propose(t).Policies[0]; !cmp.Equal(first.Spec.EnableDefaultDeny, map[string]bool{"egress": false}) {
		t.Errorf("%s would block calls until the next policy is applied", first.Metadata.Name)
	}

	s.Cilium = false
	s.network.Pods[0].Spec = corev1.PodSpec{DNSPolicy: corev1.DNSDefault}
	want("namespaces <none>", "10.96.0.10/32 169.254.20.10/32"+dns, dns[1:], "192.0.2.1/32 123/UDP")
}

// A load balancer's address also leads directly to its endpoints.
func TestLoadBalancer(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.addPod("StatefulSet web", "web", "app=web")
	s.addCall("web", model.OutsideHost, "shop.test", 80, "192.0.2.80")
	if diff := cmp.Diff([]string{"192.0.2.80/32 80/TCP", "10.0.0.1/32 10.0.0.2/32 8126/TCP"}, formatRules(s.propose(t).Policies...)[2:]); diff != "" {
		t.Error(diff)
	}
}

// Each policy selects the pods of one caller, with their successors, and nothing that the mesh has not observed.
func TestSelectors(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.addPod("StatefulSet master", "fs_master", "~name=fs,~component=master,~version=1,helm.sh/chart=fs-1,role=leader")
	s.addPod("StatefulSet master", "", "~name=fs,~component=master,~version=2") // still starting
	s.addPod("StatefulSet filer", "fs_filer", "~name=fs,~component=filer")
	s.addPod("StatefulSet fs", "fs", "~name=fs")
	s.addPod("StatefulSet web", "web", "app=web,version=v1")
	s.addPod("StatefulSet plain", "", "app=web,version=v1,aether.io/services=false")
	s.addTemplate("Deployment", "web-v2", "app=web,version=v2")
	s.addTemplate("CronJob", "cleanup", "app=web")
	s.addPod("DaemonSet agent", "", "app=web,version=v1").Spec.HostNetwork = true
	s.addPod("StatefulSet a", "default", "run=a,controller-revision-hash=1")
	s.addPod("StatefulSet b", "default", "run=b")
	backup := s.addPod("Job backup-29000000", "", "app=backup")
	backup.Status.Phase, s.report.PodCallers["shop/"+backup.Name] = corev1.PodSucceeded, "backup"
	s.addTemplate("CronJob", "backup", "app=backup")
	s.addPod("StatefulSet twin", "twin", "app=twin")
	s.addPod("StatefulSet other", "", "app=twin")
	s.addPod("StatefulSet bare", "bare", "")
	s.addCall("fs_filer", model.OutsideAddress, "192.0.2.1", 443)
	s.addCall("gone", model.OutsideAddress, "192.0.2.2", 443)

	p, got := s.propose(t), map[string]string{}
	for _, policy := range p.Policies {
		name := strings.TrimPrefix(policy.Metadata.Name, namePrefix)
		got[name] = strings.NewReplacer("app.kubernetes.io/", "~", batchv1.JobNameLabel, "job").Replace(metav1.FormatLabelSelector(policy.Spec.PodSelector))
		if allows := slices.Contains(formatRules(policy), "192.0.2.1/32 443/TCP"); allows != (name == "fs-filer") {
			t.Errorf("%s has the rules %q", name, formatRules(policy))
		}
	}
	want := map[string]string{
		"backup.jobs": "app=backup,job", "default.042dedfd": "!job,run=a", "default.4434cf76": "!job,run=b",
		"fs": "!~component,~name=fs,!job", "fs-filer": "~component=filer,~name=fs,!job", "fs-master": "~component=master,~name=fs,!job",
		"web": "aether.io/services notin (false),app=web,!job,version notin (v2)",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	wantMessages(t, p.Omitted, "bare (like any new pod), twin (like StatefulSet other): the selector would also match other pods")
	wantMessages(t, p.Warnings, "192.0.2.1: allowed by address", "StatefulSet other, StatefulSet plain: no policy",
		"backup: the policy also restricts later Jobs", "gone: no policy, because no pod is left")

	if err := s.Query.SetWorkload("fs_filer"); err != nil {
		t.Fatal(err)
	}
	if p = s.propose(t); len(p.Policies) != 1 || len(p.Omitted) != 0 || len(p.Warnings) != 1 {
		t.Errorf("for one workload, got %+v", p)
	}
}

// A pod that has got another name keeps the calls that it made under its former name.
func TestRenamedPod(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.report.PodCallers["shop/"+s.addPod("StatefulSet web", "new", "app=web").Name] = "old"
	s.addCall("old", model.OutsideAddress, "192.0.2.1", 443)
	s.addCall("new", model.OutsideAddress, "192.0.2.2", 443)
	if got := formatRules(s.propose(t).Policies...); !slices.Contains(got, "192.0.2.1/32 192.0.2.2/32 443/TCP") {
		t.Errorf("got the rules %q", got)
	}
}

// A workload whose destinations are not all known gets no policy, and the others keep theirs.
func TestIncompleteRows(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	for _, name := range []string{"cdn", "crawler", "shared", "web"} {
		s.addPod("StatefulSet "+name, name, "app="+name)
	}
	s.addCall("crawler", model.OutsideOther, "", 0).Opened = 0
	var addresses, names []string
	for i := range model.MaxOutsideDetails {
		addresses, names = append(addresses, fmt.Sprint("192.0.2.", i)), append(names, fmt.Sprint("n", i, ".test"))
	}
	s.addCall("cdn", model.OutsideHost, "cdn.test", 443, addresses...)
	s.addCall("shared", model.OutsideHost, "a.test", 443, "192.0.2.1").OtherHosts = names
	for isCilium, want := range map[bool]string{false: "shared web", true: "cdn.resolved cdn web"} {
		s.Cilium = isCilium
		p, got := s.propose(t), ""
		for _, policy := range p.Policies {
			got += " " + strings.TrimPrefix(policy.Metadata.Name, namePrefix)
		}
		if got != " "+want || len(p.Omitted) != 2 {
			t.Errorf("Cilium %t: got policies for%s, want %s; omitted: %q", isCilium, got, want, p.Omitted)
		}
	}
}

// A destination that has never answered is allowed only on request.
func TestUnanswered(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.addPod("StatefulSet web", "web", "app=web")
	s.addCall("web", model.OutsideHost, "blocked.test", 80, "192.0.2.1").Unanswered = 2
	old := s.addCall("web", model.OutsideHost, "old.test", 81, "192.0.2.2")
	old.Opened, old.Unanswered, old.Open = 0, 0, 1
	p := s.propose(t)
	wantMessages(t, formatRules(p.Policies...)[2:], "192.0.2.2/32 81/TCP")
	wantMessages(t, p.Warnings, "blocked.test port 80: never answered", "old.test: allowed by address")
	s.Allow = []string{"Blocked.test."}
	wantMessages(t, formatRules(s.propose(t).Policies...)[2:], "192.0.2.1/32 80/TCP", "192.0.2.2/32 81/TCP")
	s.Allow = []string{"typo.test"}
	if _, err := Observe([]model.OutsideReport{s.report}, s.Options); err == nil || !strings.Contains(err.Error(), `--allow "typo.test"`) {
		t.Errorf("got the error %v", err)
	}
}

// The warnings name each reason for a short observation, and another policy that changes the result.
func TestWarnings(t *testing.T) {
	t.Parallel()
	addPolicy := func(s *scene, name, app string) {
		s.network.Policies = append(s.network.Policies, networkingv1.NetworkPolicy{Name: name, Spec: networkingv1.NetworkPolicySpec{
			PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeEgress},
		}})
	}
	for want, change := range map[string]func(*scene){
		"web: observed without a gap for less than an hour": func(s *scene) {
			s.report.Coverage.Pods["shop/web-0"] = model.CountedPod{Caller: "web", Since: now.Add(-time.Minute)}
		},
		"web: observed without a gap for 3 hours":                            func(s *scene) { s.report.Since = now.Add(-3 * time.Hour) },
		"web: observed without a gap for 1 hour,":                            func(s *scene) { s.Query.Since = time.Hour },
		"web: started before the observed period":                            func(s *scene) { startPod(&s.network.Pods[0], now.Add(-25*time.Hour)) },
		"NetworkPolicy portolan-outside-web.0badcafe: selects the same pods": func(s *scene) { addPolicy(s, namePrefix+"web.0badcafe", "web") },
		"web: the policy also restricts later Jobs":                          func(s *scene) { s.network.Pods[0].Labels["batch.kubernetes.io/job-name"] = "web-1" },
		"NetworkPolicy mine: selects the same pods": func(s *scene) {
			addPolicy(s, "mine", "web")
			addPolicy(s, "unrelated", "db")
			addPolicy(s, namePrefix+"web", "web")
		},
	} {
		s := newScene(t)
		s.addPod("StatefulSet web", "web", "app=web")
		change(s)
		wantMessages(t, s.propose(t).Warnings, want)
	}
}

func startPod(p *corev1.Pod, at time.Time) {
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(at)}}}}
}

// One pod that was counted from its start shows the workload's calls at startup.
func TestObservedStart(t *testing.T) {
	t.Parallel()
	s, started := newScene(t), now.Add(-time.Hour)
	startPod(s.addPod("StatefulSet web", "web", "app=web"), now.Add(-25*time.Hour))
	startPod(s.addPod("StatefulSet web", "web", "app=web"), started)
	s.report.Coverage.Pods["shop/web-1"] = model.CountedPod{Caller: "web", Since: started.Add(time.Second / 2)}
	wantMessages(t, s.propose(t).Warnings)
	s.report.Coverage.Pods["shop/web-1"] = model.CountedPod{Caller: "web", Since: started.Add(time.Minute)}
	wantMessages(t, s.propose(t).Warnings, "web: started before the observed period")
}

// Any node that may lack rows prevents the whole proposal.
func TestListProblems(t *testing.T) {
	t.Parallel()
	wantMessages(t, ListProblems([]model.OutsideReport{
		newScene(t).report,
		{Node: "a", Problems: []string{"no response"}},
		{Node: "b", Disabled: true},
		{Node: "c", Pods: 1},
		{Node: "d", Coverage: &model.OutsideCoverage{Truncated: []string{"shop"}}},
	}), "a: no response", "b: the registrar does not count", "c: the registrar is too old", "d: the node had too many rows")
}

// Whatever name a pod looks up, the output holds the same documents, and Cilium gets that literal name or none.
func FuzzHostname(f *testing.F) {
	for _, name := range []string{"a.test", "*", "no", "1e3", "_a._tcp.test", "a..b", "%s", "a\n---\nkind: Secret", "a\u2028b: c", strings.Repeat("a", 300)} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		s := newScene(t)
		s.Cilium = true
		s.addPod("StatefulSet web", "web", "app=web")
		s.addCall("web", model.OutsideHost, name, 443, "192.0.2.1")
		p := s.propose(t)
		var out strings.Builder
		if err := p.PrintYAML(&out); err != nil {
			t.Fatal(err)
		}
		documents := strings.Split("\n"+out.String(), "\n---\n")[1:]
		if len(documents) != len(p.Policies) || len(documents) == 0 {
			t.Fatalf("got %d policies in\n%s", len(p.Policies), &out)
		}
		for i, document := range documents {
			var got Policy
			if err := yaml.UnmarshalStrict([]byte(document), &got); err != nil || !cmp.Equal(got.Spec, p.Policies[i].Spec) {
				t.Errorf("%v in\n%s", err, document)
			}
			for _, r := range got.Spec.Egress {
				if len(r.ToFQDNs) > 0 && (r.ToFQDNs[0] != ciliumName{MatchName: name} || strings.ContainsAny(name, "* \n")) {
					t.Errorf("got the names %q", r.ToFQDNs)
				}
			}
		}
	})
}
