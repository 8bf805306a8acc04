package handover

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// stopPollInterval is the time between two checks of whether the sockets are closed.
const stopPollInterval = 10 * time.Millisecond

// Envoy's statistics for its worker threads, its active listeners, and the listeners that it has stopped.
const (
	threadsStat = "server.concurrency"
	activeStat  = "listener_manager.total_listeners_active"
	stoppedStat = "listener_manager.listener_stopped"
)

// countSockets returns how many sockets the Envoy has at each address: one per worker thread, and none once it has
// stopped listening. An Envoy whose admin socket is unknown has at least one.
func countSockets(ctx context.Context, envoy admin.Socket) (int, error) {
	if envoy == "" {
		return 1, nil
	}
	values, err := envoy.Stats(ctx, "^("+threadsStat+"|"+stoppedStat+")$")
	if values[stoppedStat] > 0 {
		return 0, err
	}
	return values[threadsStat], err
}

// stopListening closes the listening sockets, and returns when they are closed. From then on
// each HTTP response asks the client to open another connection.
func stopListening(ctx context.Context, envoy admin.Socket) error {
	for _, path := range []string{"/drain_listeners?graceful", "/drain_listeners"} {
		if err := envoy.Post(ctx, path); err != nil {
			return err
		}
	}
	poll := time.NewTicker(stopPollInterval)
	defer poll.Stop()
	for {
		values, err := envoy.Stats(ctx, "^("+activeStat+"|"+stoppedStat+")$")
		if err != nil || values[stoppedStat] >= values[activeStat] {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-poll.C:
		}
	}
}

// listUses returns the requests and raw TCP connections in progress, sorted.
func listUses(ctx context.Context, envoy admin.Socket) ([]model.EnvoyUse, error) {
	const prefix, suffix = "cluster.", ".upstream_rq_active"
	values, err := envoy.Stats(ctx, `^cluster\..*\.upstream_rq_active$`)
	var out []model.EnvoyUse
	for name, count := range values {
		cluster := strings.TrimSuffix(strings.TrimPrefix(name, prefix), suffix)
		if count == 0 || cluster == resource.XDSCluster || resource.IsRelay(cluster) {
			continue
		}
		out = append(out, describeUse(cluster, count))
	}
	slices.SortFunc(out, func(x, y model.EnvoyUse) int {
		return cmp.Or(cmp.Compare(x.Attachment, y.Attachment), cmp.Compare(x.Port, y.Port), cmp.Compare(x.Called, y.Called))
	})
	return out, err
}

// describeUse decodes the statistics name of a cluster.
func describeUse(name string, count int) model.EnvoyUse {
	if attachment, port, ok := stats.ParseAppCluster(name); ok {
		return model.EnvoyUse{Attachment: attachment, Port: port, Count: count}
	}
	return model.EnvoyUse{Called: resource.DescribeCluster(name), Count: count}
}
