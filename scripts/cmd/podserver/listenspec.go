package main

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
)

// listenSpec is one server of the pod: protocol:port[,delay=D][,bind=ADDR][,v6only][,needs=URL][,fail=PERCENT][,reset].
type listenSpec struct {
	protocol port.Protocol
	number   uint16
	// delay is how long the server waits before it listens.
	delay time.Duration
	// bind is the address to listen on; if empty, every address of both families.
	bind string
	// v6only disables IPv4 connections.
	v6only bool
	// needs is a URL that an HTTP server calls for each request. It responds with 500 unless that call succeeds.
	needs string
	// failPercent is the share of requests to which an HTTP server responds with 500 by itself.
	failPercent uint64
	// resets makes a tcp server reset the connections that are open when it stops, so that EOF always means a complete echo.
	resets bool
}

// network returns the network for net.Listen.
func (s listenSpec) network() string {
	if s.v6only {
		return "tcp6"
	}
	return "tcp"
}

// address returns the address for net.Listen.
func (s listenSpec) address() string {
	return net.JoinHostPort(s.bind, strconv.Itoa(int(s.number)))
}

// parseListenSpec parses one argument of the serve command.
func parseListenSpec(arg string) (listenSpec, error) {
	head, options, _ := strings.Cut(arg, ",")
	protocol, number, ok := strings.Cut(head, ":")
	if !ok || protocol == "" {
		return listenSpec{}, fmt.Errorf("%q: want protocol:port[,delay=3s][,bind=127.0.0.1][,v6only]", arg)
	}
	var spec listenSpec
	if spec.protocol, ok = port.ParseProtocol(protocol); !ok {
		return listenSpec{}, fmt.Errorf("%q: unknown protocol %q: want http, h2 or tcp", arg, protocol)
	}
	var err error
	if spec.number, err = port.ParseNumber(number); err != nil {
		return listenSpec{}, fmt.Errorf("%q: %w", arg, err)
	}
	if options == "" {
		return spec, nil
	}
	for option := range strings.SplitSeq(options, ",") {
		key, value, _ := strings.Cut(option, "=")
		switch key {
		case "delay":
			if spec.delay, err = time.ParseDuration(value); err != nil {
				return listenSpec{}, fmt.Errorf("%q: %w", arg, err)
			}
		case "bind":
			spec.bind = value
		case "v6only":
			spec.v6only = true
		case "reset":
			spec.resets = true
		case "needs":
			spec.needs = value
		case "fail":
			if spec.failPercent, err = strconv.ParseUint(value, 10, 64); err != nil || spec.failPercent > 100 {
				return listenSpec{}, fmt.Errorf("%q: fail=%s: want a percentage from 0 to 100", arg, value)
			}
		default:
			return listenSpec{}, fmt.Errorf("%q: unknown option %q: want delay, bind, v6only, needs, fail or reset", arg, key)
		}
	}
	return spec, nil
}
