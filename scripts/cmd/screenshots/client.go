package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const callTimeout = 10 * time.Second

func (s *shop) newClient(from *node.Pod) *http.Client {
	return &http.Client{Timeout: callTimeout, Transport: &http.Transport{
		MaxIdleConnsPerHost: 20,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			name, _, _ := strings.Cut(address, ":")
			return s.dialService(ctx, from, name)
		},
	}}
}

// dialService does the work of the cluster's DNS, and of kube-proxy for a pod outside the mesh.
func (s *shop) dialService(ctx context.Context, from *node.Pod, name string) (net.Conn, error) {
	d := s.deployments[name]
	address := d.address
	if from.Spec.Namespace == outsideNamespace {
		address = fmt.Sprint(d.replicas[0].IP(), ":", d.tcpPort)
	}
	return node.Dial(ctx, from.Netns, "tcp", address)
}

// sendCall makes one call. to is as in call.
func (s *shop) sendCall(ctx context.Context, from replica, to string) error {
	if !strings.Contains(to, "/") {
		conn, err := s.dialService(ctx, from.Pod, to)
		if err != nil {
			return err
		}
		defer conn.Close()
		err = conn.SetDeadline(time.Now().Add(callTimeout))
		_, writeErr := io.WriteString(conn, "\n")
		_, readErr := conn.Read(make([]byte, 1))
		return errors.Join(err, writeErr, readErr)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+to, http.NoBody)
	if err != nil {
		return err
	}
	response, err := from.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode == http.StatusOK {
		return err
	}
	return errors.New(response.Status)
}

// repeatCall makes calls until ctx is canceled, however slow they are. Their rate rises and falls, and offset shifts that wave.
func (s *shop) repeatCall(ctx context.Context, c call, offset float64) {
	var calls sync.WaitGroup
	defer calls.Wait()
	replicas, begin := s.deployments[c.from].replicas, time.Now()
	for i := 0; ; i++ {
		phase := time.Since(begin).Seconds() / 15
		rate := c.rate * (1 + 0.2*math.Sin(phase/2.5) + 0.15*math.Sin(1.3*phase+offset))
		if !wait.Sleep(ctx, time.Duration(float64(time.Second)/rate)) {
			return
		}
		// A call that is canceled would count as a failure.
		calls.Go(func() { _ = s.sendCall(context.WithoutCancel(ctx), replicas[i%len(replicas)], c.to) })
	}
}
