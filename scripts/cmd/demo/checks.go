package main

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const payments = "payments.aether.internal"

// listChecks returns the demo's checks in the order in which they run.
func (sc *scene) listChecks() []check {
	return []check{
		sc.checkCurl(want{status: 200, port: 8080}, "http://"+payments+"/"),
		sc.checkCurl(want{status: 200, port: 8080}, "http://"+payments+":8080/"),
		sc.checkGRPC(payments + ":9090"),
		sc.checkTCP(payments + ":5432"),
		sc.checkCurl(want{status: 503}, "http://"+payments+":7777/"),
		sc.checkCurl(want{status: 503}, "http://"+payments+":7777/").withNote("again"),
		sc.checkLookup("ghost.aether.internal", ""),
		sc.checkCurl(want{status: 503}, "-H", "Host: ghost.aether.internal", "http://"+payments+"/"),
		sc.checkCurl(want{status: 404}, "-H", "Host: evil.com", "http://"+payments+"/"),
		sc.checkSpread("http://"+payments+"/", 40, sc.both, sc.plain),
		sc.checkSpread("http://"+payments+":9090/", 40, sc.both),
		sc.checkContainers(),
		sc.checkCallerAddress(),
		sc.checkCurl(want{status: 200, port: 8080}, vaultURL).withNote("its rule admits only this pod"),
		sc.checkDeniedCaller(),
		sc.checkDeniedPlaintext(),
		sc.checkBadAnnotation("8080,http", `"http"`),
		sc.checkLookup(node.OutsideName, node.WebIP),
		sc.checkExternalServer(),
		sc.checkDeletion(),
	}
}

// checkSpread sends each request over a new connection, and checks that the requests reach exactly the given pods.
func (sc *scene) checkSpread(url string, requests int, pods ...*node.Pod) check {
	names := make([]string, len(pods))
	for i, p := range pods {
		names[i] = p.Spec.Name
	}
	args := []string{"-n", strconv.Itoa(requests), "-keepalive=false"}
	if strings.Contains(url, ":9090") {
		args = append(args, "-h2")
	}
	return check{
		description: fmt.Sprintf("%s, %d times", url, requests),
		expected:    "only " + strings.Join(names, " and "),
		run: func(ctx context.Context) (string, bool) {
			got, err := sc.client.Get(ctx, append(args, url)...)
			if err != nil {
				return err.Error(), false
			}
			reached := make(map[string]bool)
			var received []string
			for _, answer := range slices.Sorted(maps.Keys(got.Answers)) {
				received = append(received, fmt.Sprintf("%d x %s", got.Answers[answer], answer))
				pod, _, _ := strings.Cut(strings.TrimPrefix(answer, "200 "), ":")
				reached[pod] = true
			}
			return strings.Join(received, ", "), slices.Equal(slices.Sorted(maps.Keys(reached)), names)
		},
	}
}

// checkContainers calls both containers of one pod, each on its own port.
func (sc *scene) checkContainers() check {
	const expected = "web 8080, ledger 9090"
	return check{
		description: "which container of payments-1 serves 8080, which 9090",
		expected:    expected,
		run: func(ctx context.Context) (string, bool) {
			var received []string
			for _, args := range [][]string{{"http://" + payments + "/"}, {"--http2-prior-knowledge", "http://" + payments + ":9090/"}} {
				// payments-2 also serves the default port, so repeat until payments-1 responds.
				for range 100 {
					got, err := sc.client.Curl(ctx, args...)
					if err != nil {
						return err.Error(), false
					}
					if got.Echo.Pod == sc.both.Spec.Name {
						received = append(received, fmt.Sprintf("%s %d", got.Echo.Container, got.Echo.Port))
						break
					}
				}
			}
			text := strings.Join(received, ", ")
			return text, text == expected
		},
	}
}

// checkCallerAddress checks which client address an application sees.
func (sc *scene) checkCallerAddress() check {
	return check{
		description: "which address the application of payments-1 sees",
		expected:    "the pod IP, never loopback",
		run: func(ctx context.Context) (string, bool) {
			got, err := sc.client.Curl(ctx, "--http2-prior-knowledge", "http://"+payments+":9090/")
			if err != nil {
				return err.Error(), false
			}
			seen, err := netip.ParseAddrPort(got.Echo.Remote)
			if err != nil {
				return got.String(), false
			}
			return seen.Addr().Unmap().String(), seen.Addr().Unmap() == sc.both.IP()
		},
	}
}

// checkBadAnnotation adds a pod with an invalid list of ports.
func (sc *scene) checkBadAnnotation(value, named string) check {
	return check{
		description: fmt.Sprintf("ADD of a pod with %s=%q", keyPorts, value),
		expected:    "CNI error 102 with the value",
		run: func(ctx context.Context) (string, bool) {
			_, err := sc.node.AddPod(ctx, node.PodSpec{Name: "bad", Annotations: map[string]string{keyPorts: value}})
			if err == nil {
				return "the pod was added", false
			}
			code, text := node.CNIError(err)
			if code == 0 {
				return err.Error(), false
			}
			return fmt.Sprintf("%d: %s", code, text), code == 102 && strings.Contains(text, keyPorts) && strings.Contains(text, named)
		},
	}
}

// checkExternalServer calls a server outside the mesh.
func (sc *scene) checkExternalServer() check {
	url := "http://" + node.OutsideName + "/"
	return check{
		description: "curl -4 " + url,
		expected:    "directly, from the pod IP",
		run: func(ctx context.Context) (string, bool) {
			// Both the name and the pod also have an IPv6 address.
			out, err := sc.client.Exec(ctx, "curl", "-4", "-sS", "--max-time", "10", url)
			if err != nil {
				return err.Error(), false
			}
			var got struct{ Outside, Remote, XFCC string }
			if err := json.Unmarshal([]byte(out), &got); err != nil {
				return out, false
			}
			return "called by " + got.Remote, strings.HasPrefix(got.Remote, sc.client.IP().String()+":") && got.XFCC == ""
		},
	}
}

// checkDeletion deletes a pod and checks that it gets no more requests and that the plugin's note is removed.
func (sc *scene) checkDeletion() check {
	url := "http://" + payments + "/"
	return check{
		description: "DEL of payments-2, then " + url + ", 20 times",
		expected:    "only payments-1, nothing left",
		run: func(ctx context.Context) (string, bool) {
			if err := sc.plain.Delete(ctx); err != nil {
				return err.Error(), false
			}
			received, ok := sc.checkSpread(url, 20, sc.both).run(ctx)
			files, err := sc.node.Pins()
			if err != nil {
				return err.Error(), false
			}
			isNote := func(file string) bool {
				return strings.HasPrefix(file, sc.plain.ContainerID) && strings.HasSuffix(file, ".json")
			}
			if slices.ContainsFunc(files, isNote) {
				return received + ", and the plugin's note is still there", false
			}
			return received, ok
		},
	}
}
