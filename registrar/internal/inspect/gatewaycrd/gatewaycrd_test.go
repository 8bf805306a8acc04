package gatewaycrd

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// connectKubectl returns a cluster that is reached through the real kubectl.
func connectKubectl(t *testing.T, server *apiservertest.Server) *kubectl.Cluster {
	t.Helper()
	dir := t.TempDir()
	program := filepath.Join(dir, "kubectl")
	script := fmt.Sprintf("#!/bin/sh\nexec %q kubectl --cache-dir=%q \"$@\"\n", programtest.Binary(t, "HYPERKUBE", "hyperkube"), dir)
	if err := os.WriteFile(program, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return &kubectl.Cluster{Program: program, Kubeconfig: apiservertest.WriteKubeconfig(t, server.Admin(), "default")}
}

// awaitFindings waits until each warning and then each note contains one of the texts, in order.
func awaitFindings(t *testing.T, cluster *kubectl.Cluster, want ...string) {
	t.Helper()
	wait.For(t, func() string {
		r, err := Inspect(t.Context(), cluster)
		if err != nil || !slices.EqualFunc(slices.Concat(model.ListMessages(r.Warnings), r.Notes), want, strings.Contains) {
			return fmt.Sprintf("want %q, got %q, %v", want, r, err)
		}
		return ""
	})
}

// Inspect warns about the mesh's routes that a CRD may have changed or hidden, and about no others. The test is not
// parallel, because a script cannot run while a child of another test holds it open for writing.
func TestInspect(t *testing.T) {
	server := apiservertest.Start(t)
	cluster := connectKubectl(t, server)
	run := func(args ...string) {
		t.Helper()
		if _, err := cluster.Output(t.Context(), args...); err != nil {
			t.Fatal(err)
		}
	}
	patchCRD := func(operations string) {
		t.Helper()
		run("patch", "crd", "httproutes.gateway.networking.k8s.io", "--type=json", "--patch=["+operations+"]")
	}
	formatRoute := func(name, parent, rule string) string {
		return fmt.Sprintf("---\n{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: %s, namespace: default}, "+
			"spec: {parentRefs: [{%s name: web}], rules: [{%s}]}}\n", name, parent, rule)
	}
	awaitFindings(t, cluster)

	const service, mirror = `group: "", kind: Service,`, "filters: [{type: RequestMirror, requestMirror: {backendRef: {name: v2, port: 80}}}]"
	_, release := apiservertest.FindGatewayModule(t)
	server.InstallGatewayAPI(t)
	server.Apply(t, formatRoute("mirrored", service, mirror)+formatRoute("plain", service, "")+formatRoute("edge", "", mirror))
	awaitFindings(t, cluster)

	const rules = `{"op": "remove", "path": "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/rules/`
	const rule = rules + "items/properties/"
	const inMirror = rule + "filters/items/properties/requestMirror/"
	patchCRD(rule + `retry"}, ` + rules + `x-kubernetes-validations"}`) // they refer to a rule's name
	awaitFindings(t, cluster, "the HTTPRoute CRD lacks fields that the mesh supports: rules.retry (since v1.7)")
	patchCRD(rule + `timeouts"}, ` + rule + `name"}, ` + inMirror + `x-kubernetes-validations"}, ` + inMirror + `properties/percent"}`)
	file := filepath.Join(t.TempDir(), "routes.yaml")
	if err := os.WriteFile(file, []byte(formatRoute("retried", service, "retry: {attempts: 2}")+formatRoute("all", service, mirror)), 0o600); err != nil {
		t.Fatal(err)
	}
	run("apply", "--validate=false", "-f", file)
	awaitFindings(t, cluster,
		"drops rules.filters.requestMirror.percent, so a mirror gets every request; this can affect default/mirrored: install the CRDs of Gateway API v1.3 or later",
		"drops rules.timeouts, so requests have no timeout; this can affect default/mirrored and default/plain: ",
		"drops rules.retry, so failed requests are not retried; this can affect default/retried: ",
		"the HTTPRoute CRD lacks fields that the mesh supports: rules.name (since v1.4)")

	patchCRD(`{"op": "replace", "path": "/spec/versions/0/served", "value": false}`)
	awaitFindings(t, cluster, "the HTTPRoute CRD ("+release+" standard) does not serve v1, so the mesh ignores every HTTPRoute; this can affect default/all")
}

// Inspect expects the versions that the registrars read. It cannot import them, because the plugin has no API client.
func TestGatewayKinds(t *testing.T) {
	t.Parallel()
	isSame := func(k gatewayKind, r gatewayapi.Resource) bool {
		return k.formatResource() == string(r) && slices.Equal(k.versions, r.ListVersions())
	}
	if !slices.EqualFunc(listGatewayKinds(), gatewayapi.ListResources(), isSame) {
		t.Errorf("the kinds are %+v", listGatewayKinds())
	}
}
