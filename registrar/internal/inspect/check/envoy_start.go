package check

import (
	"context"
	"fmt"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// checkEnvoyStart explains why Envoy does not start in a data plane pod. No registrar can tell, because such an Envoy never
// connects, and during a rollout the old pod keeps the node healthy.
func checkEnvoyStart(ctx context.Context, f ClusterFacts) *Result {
	failed, err := f.API.ListFailedDataPlanes(ctx)
	if err != nil {
		return reportWarnings(describeUnchecked(", because the mesh's pods cannot be listed", err))
	}
	var problems []Finding
	for _, container := range []string{"bootstrap", "envoy", "dns"} {
		pods := failed[container]
		if len(pods) == 0 {
			continue
		}
		// A termination message would show Envoy's access log to everyone who may read the pod.
		log, err := f.API.Output(ctx, "logs", "-n", f.API.Namespace, pods[0], "-c", container, "--tail=20")
		finding := Finding{
			Cause: "the container " + container + " fails in " + text.JoinNames(pods), Detail: findLastLine(log),
			Fix: fmt.Sprintf("see kubectl -n %s logs %s -c %s", f.API.Namespace, pods[0], container),
		}
		if err == nil && container == "envoy" {
			finding = DescribeEnvoyExit("Envoy in "+text.JoinNames(pods), log)
		}
		problems = append(problems, finding)
	}
	if len(problems) == 0 {
		return nil
	}
	return &Result{Problems: problems}
}

// DescribeEnvoyExit explains the output of an Envoy that has not accepted its bootstrap. The subject names that Envoy.
func DescribeEnvoyExit(subject, output string) Finding {
	upgrade := fmt.Sprintf("run an unmodified Envoy %d.%d or later", envoyMajor, envoyMinor)
	line := findLastLine(output)
	_, failure, ok := strings.CutLast(line, "Failed to load dynamic module: ")
	if !ok {
		return Finding{Cause: subject + " does not start", Detail: line, Fix: upgrade + ", and check its arguments"}
	}
	f := Finding{Cause: subject + " cannot load the mesh's module", Detail: failure, Fix: upgrade}
	if _, reason, ok := strings.Cut(f.Detail, " : "); ok { // Envoy repeats the path before the message of dlopen
		f.Detail = reason
	}
	switch {
	case strings.Contains(line, "failed to map segment"):
		f.Fix = "keep the module on a file system without noexec, and let SELinux or AppArmor allow Envoy to execute it"
	case strings.Contains(line, "cannot open shared object file"): // also for a library of another architecture
		f.Fix = "let Envoy read that file, and run Envoy and the registrar for the same CPU architecture"
	}
	return f
}

func findLastLine(output string) string {
	output = strings.TrimSpace(output)
	return text.OneLine(output[strings.LastIndexByte(output, '\n')+1:])
}
