package startuptaint

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

func newAdder(t *testing.T, config *rest.Config) *Adder {
	t.Helper()
	a, err := NewAdder(AdderConfig{REST: config, Namespace: namespace, DaemonSet: "portolan-registrar", Log: newLogger(t)})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// Two controllers taint each new node that gets a registrar once, with the key that its autoscaler knows.
func (r rig) testWhichNodes(t *testing.T) {
	for range 2 {
		start(t, newAdder(t, r.controller).runUntilKilled)
	}
	temporary, forKarpenter := newNoSchedule(autoscalerKey, temporaryValue), newNoSchedule(karpenterKey, temporaryValue)
	unregistered := corev1.Taint{Key: "karpenter.sh/unregistered", Effect: corev1.TaintEffectNoExecute}
	manual, dedicated := newNoSchedule(manualKey, ""), newNoSchedule("dedicated", "")
	type taints = []corev1.Taint
	cases := []struct {
		name, label, value, kubelet string
		registered, want            taints
	}{
		{name: "windows", label: corev1.LabelOSStable, value: "windows"},
		{name: "virtual", label: "type", value: "virtual-kubelet"},
		{name: "fargate", label: "eks.amazonaws.com/compute-type", value: "fargate"},
		{name: "not-tolerated", registered: taints{dedicated}, want: taints{dedicated}},
		{name: "manual", registered: taints{manual}, want: taints{manual}},
		{name: "same-key", registered: taints{newNoSchedule(autoscalerKey, "")}, want: taints{newNoSchedule(autoscalerKey, "")}},
		{name: "old-karpenter", label: "karpenter.sh/nodepool", value: "default", kubelet: "v1.35.9-eks-abc"},
		{name: "karpenter", label: "karpenter.sh/nodepool", value: "default", kubelet: "v1.36.0-eks-abc", want: taints{forKarpenter}},
		{name: "unregistered", kubelet: "v1.37.1", registered: taints{unregistered}, want: taints{unregistered, forKarpenter}},
		{name: "plain", want: taints{temporary}},
		{name: "relabeled", want: taints{temporary}},
	}
	for _, tt := range cases {
		node := newLinuxNode(tt.name, tt.registered...)
		if tt.label != "" {
			node.Labels[tt.label] = tt.value
		}
		node.Status.NodeInfo.KubeletVersion = tt.kubelet
		r.register(t, node)
		r.awaitTaints(t, tt.name, tt.want...)
	}
	r.patch(t, "relabeled", `{"metadata": {"labels": {"type": "virtual-kubelet"}}}`)
	r.awaitTaints(t, "relabeled")
	r.patch(t, "plain", `{"spec": {"taints": null}}`)

	// The controllers see these nodes after all earlier changes.
	for i := range 100 {
		r.register(t, newLinuxNode(fmt.Sprint("burst-", i)))
	}
	for i := range 100 {
		r.awaitTaints(t, fmt.Sprint("burst-", i), temporary)
	}
	for _, tt := range cases {
		if tt.name == "plain" || tt.name == "relabeled" {
			tt.want = nil
		}
		if got := r.compareTaints(t, tt.name, tt.want...); got != "" {
			t.Error(got)
		}
	}
	r.awaitTaints(t, "older")
}

// Another controller removes the taint of one that was killed. It takes the node's age from the API server's clock, and waits no
// longer than the timeout if that clock is wrong. The taint with which a node has registered stays.
func (r rig) testExpiry(t *testing.T) {
	for name, tt := range map[string]struct{ shift, timeout time.Duration }{
		"later": {shift: 2 * time.Hour, timeout: time.Hour}, "stepped-back": {shift: -time.Hour, timeout: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			kill, killed := start(t, newAdder(t, r.controller).runUntilKilled)
			r.register(t, newLinuxNode(name))
			r.awaitTaints(t, name, newNoSchedule(autoscalerKey, temporaryValue))
			kill()
			<-killed

			successor := newAdder(t, shiftClock(r.controller, tt.shift))
			successor.reconciler.timeout = tt.timeout
			start(t, successor.runUntilKilled)
			r.awaitTaints(t, name)
			r.awaitTaints(t, "same-key", newNoSchedule(autoscalerKey, ""))
		})
	}
}

// A controller that is asked to exit continues until its taints are gone.
func (r rig) testExit(t *testing.T) {
	a := newAdder(t, r.controller)
	a.reconciler.timeout = time.Hour
	reader, writer := io.Pipe()
	a.cfg.Log = slog.New(slog.NewTextHandler(writer, nil)) // only for the message about the exit
	stop, stopped := start(t, func(ctx context.Context) {
		defer writer.Close()
		a.Run(ctx)
	})
	r.register(t, newLinuxNode("exit"))
	r.awaitTaints(t, "exit", newNoSchedule(autoscalerKey, temporaryValue))
	stop()
	if line, err := bufio.NewReader(reader).ReadString('\n'); !strings.Contains(line, "waiting for startup taints") {
		t.Fatalf("got the log %q, %v", line, err)
	}
	r.patch(t, "exit", `{"metadata": {"labels": {"type": "virtual-kubelet"}}}`)
	<-stopped
	if got := r.compareTaints(t, "exit"); got != "" {
		t.Error(got)
	}
}

// The controller removes its taints when the DaemonSet is deleted, and RemoveTemporary does so without a controller.
func (r rig) testUninstallation(t *testing.T) {
	temporary, other := newNoSchedule(autoscalerKey, temporaryValue), newNoSchedule("gpu", temporaryValue)
	r.register(t, newLinuxNode("left", temporary, other))
	if err := RemoveTemporary(t.Context(), kubernetes.NewForConfigOrDie(r.controller).CoreV1().Nodes()); err != nil {
		t.Fatal(err)
	}
	r.awaitTaints(t, "left", other)
	r.awaitTaints(t, "manual", newNoSchedule(manualKey, ""))

	a := newAdder(t, r.controller)
	a.reconciler.timeout = time.Hour
	start(t, a.runUntilKilled)
	r.register(t, newLinuxNode("last"))
	r.awaitTaints(t, "last", temporary)
	sets := kubernetes.NewForConfigOrDie(r.server.Admin()).AppsV1().DaemonSets(namespace)
	if err := sets.Delete(t.Context(), "portolan-registrar", metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationForeground)}); err != nil {
		t.Fatal(err)
	}
	r.awaitTaints(t, "last")
}
