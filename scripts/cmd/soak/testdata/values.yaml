# The chart's defaults, except for the lab's images and for the expiries and the cap that have flags.
image: {repository: docker.io/portolan/registrar, tag: soak}
envoy:
  image: {repository: docker.io/portolan/envoy, tag: lab}
registrar:
  extraArgs: [--service-retention=15s, --svid-linger=15s, --unknown-names=4]
