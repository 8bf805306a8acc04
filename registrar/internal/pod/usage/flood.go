package usage

// floodConnections is the number of HTTP connections from which a pod delays its neighbors by more than ten milliseconds.
const floodConnections = 64

// flood is the namespace that sends most of a node's requests.
type flood struct {
	namespace string
	// requests is its rate, and percent is its part of the requests that all pods send.
	requests, percent float64
	busiest           podSockets
	busiestRequests   float64
	// pods holds the container IDs of the pods that send at least half of the namespace's average.
	pods map[string]bool
	// hasNeighbors is set if another namespace has a pod on the node.
	hasNeighbors bool
}

// findFlood returns the namespace that sends most of the node's requests if it uses many connections, or nil. requests holds the
// rate of each pod in the census.
func findFlood(census []podSockets, requests []float64, r rates) *flood {
	byNamespace := map[string][]int{}
	for i, p := range census {
		byNamespace[p.pod.Namespace] = append(byNamespace[p.pod.Namespace], i)
	}
	for namespace, pods := range byNamespace {
		f, connections := flood{namespace: namespace, pods: map[string]bool{}, hasNeighbors: len(byNamespace) > 1}, 0
		for _, i := range pods {
			if f.requests, connections = f.requests+requests[i], connections+census[i].http; requests[i] > f.busiestRequests {
				f.busiest, f.busiestRequests = census[i], requests[i]
			}
		}
		if f.requests <= r.sent/2 || f.requests < r.received/2 || connections < floodConnections {
			continue
		}
		for _, i := range pods {
			if requests[i] >= f.requests/float64(2*len(pods)) {
				f.pods[census[i].pod.Key.ContainerID] = true
			}
		}
		f.percent = 100 * f.requests / r.sent
		return &f
	}
	return nil
}
