package metrics

import (
	"bufio"
	"fmt"
)

// writeRouteLimit reports whether every namespace has room for more routes. It writes nothing on a node without any.
func writeRouteLimit(out *bufio.Writer, routes usage) {
	if len(routes) == 0 {
		return
	}
	const help = "1 if a namespace has no room on this node for further series of the route metrics"
	// A write that fails makes Flush fail.
	_, _ = fmt.Fprintf(out, "# HELP %[1]s %[2]s\n# TYPE %[1]s gauge\n%[1]s %[3]d\n", "portolan_route_limit_reached", help, min(len(routes.listFull()), 1))
}
