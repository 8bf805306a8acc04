package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// rolloutPods is the number of pods that TestPortRollout replaces.
const rolloutPods = 8

// release is a version of the service.
type release struct {
	// version is the value of the pods' label, and part of each response.
	version string
	// annotations declare the ports. advertised and def repeat that information for the checks.
	annotations string
	advertised  []uint16
	def         uint16
	// grpc is the protocol in which the pods serve 9090.
	grpc string
}

// listReleases returns the releases in the order in which they are rolled out. Each differs from the
// one before. The last ones have every kind of change.
func listReleases() []release {
	without := release{
		version: "without-9090", annotations: `endpoint.aether.io/ports: "8080,5432=tcp"`,
		advertised: []uint16{5432, 8080}, def: 8080, grpc: "h2",
	}
	with := release{
		version: "with-9090", annotations: `endpoint.aether.io/ports: "8080,9090=h2,5432=tcp"`,
		advertised: []uint16{5432, 8080, 9090}, def: 8080, grpc: "h2",
	}
	moved, changed := with, with
	moved.version, moved.def = "default-9090", 9090
	moved.annotations += `, endpoint.aether.io/port: "9090"`
	changed.version, changed.def, changed.grpc = "http-9090", 9090, "http"
	changed.annotations = `endpoint.aether.io/ports: "8080,9090,5432=tcp", endpoint.aether.io/port: "9090"`
	return []release{without, with, without, with, without, with, moved, changed}
}

// findRelease returns the release with a version.
func findRelease(all []release, version string) (release, error) {
	i := slices.IndexFunc(all, func(r release) bool { return r.version == version })
	if i < 0 {
		return release{}, fmt.Errorf("a pod has the unknown version %q", version)
	}
	return all[i], nil
}

// rolloutOptions configures one run of the rollout test.
type rolloutOptions struct {
	// preStop is the pause in seconds before an application stops.
	preStop int
	// slowStart is the number of seconds before the first readiness probe.
	slowStart int
	// releases are rolled out in this order.
	releases []release
}

// renderManifest returns the Deployment of a release.
func (r release) renderManifest(o rolloutOptions) string {
	lifecycle := ""
	if o.preStop > 0 {
		lifecycle = fmt.Sprintf("lifecycle: {preStop: {sleep: {seconds: %d}}}", o.preStop)
	}
	return strings.NewReplacer("PODS", fmt.Sprint(rolloutPods), "VERSION", r.version, "ANNOTATIONS", r.annotations, "GRPC", r.grpc,
		"LIFECYCLE", lifecycle, "SLOWSTART", fmt.Sprint(o.slowStart)).Replace(rolloutApp)
}

const rolloutApp = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: payments}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  replicas: PODS
  selector: {matchLabels: {app: payments}}
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    metadata:
      labels: {app: payments, version: VERSION}
      annotations: {ANNOTATIONS}
    spec:
      serviceAccountName: payments
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: payments}}}
      containers:
      - name: payments
        image: portolan/podserver:lab
        command: [/usr/local/bin/podserver, serve, --name=$(POD), --version=VERSION, "http:8080", "GRPC:9090", "tcp:5432"]
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, initialDelaySeconds: SLOWSTART}
        resources: {requests: {cpu: 100m}}
        LIFECYCLE
`
