module github.com/portolan-mesh/portolan/scripts/tools/cilium

go 1.27.5

require github.com/cilium/cilium v1.20.6
