# The binaries, their archives and the Krew manifest. build.sh runs GoReleaser, and adds the other artifacts.
version: 2
project_name: portolan
dist: bin/dist
# build.sh always builds a snapshot, which publishes nothing and needs no tag.
snapshot: {version_template: '{{ trimprefix .Env.VERSION "v" }}'}
changelog: {disable: true}
checksum: {disable: true}
release: {disable: true}

builds:
- &linux
  id: registrar
  main: ./registrar
  binary: registrar
  goos: [linux]
  goarch: [amd64, arm64]
  # -buildvcs records the module's version for the SBOM.
  flags: [-trimpath, -buildvcs=true]
  ldflags: ["-s -w -X github.com/portolan-mesh/portolan/registrar/internal/app/version.Version={{ .Env.VERSION }} -X main.release={{ .Env.VERSION }}"]
  mod_timestamp: "{{ .CommitTimestamp }}"
- {<<: *linux, id: portolan, main: ./plugins/portolan, binary: portolan, tags: [grpcnotrace]}
- {<<: *linux, id: hold, main: ./registrar/portolan-hold, binary: portolan-hold}
- {<<: *linux, id: kubectl-portolan, main: ./registrar/kubectl-portolan, binary: kubectl-portolan, goos: [linux, darwin, windows]}

archives:
- id: node
  ids: [registrar, portolan]
  name_template: "portolan_{{ .Env.VERSION }}_{{ .Os }}_{{ .Arch }}"
  builds_info: &program {owner: root, group: root, mode: 0755, mtime: "{{ .CommitDate }}"}
  files:
  - &license {src: LICENSE, info: &text {owner: root, group: root, mode: 0644, mtime: "{{ .CommitDate }}"}}
  - {src: registrar/deploy/systemd/*.service, dst: systemd, strip_parent: true, info: *text}
- id: plugin
  ids: [kubectl-portolan]
  name_template: "kubectl-portolan_{{ .Env.VERSION }}_{{ .Os }}_{{ .Arch }}"
  format_overrides: [{goos: windows, formats: [zip]}]
  builds_info: *program
  files: [*license]

krews:
- name: portolan
  ids: [plugin]
  url_template: "{{ .Env.RELEASE_URL }}/{{ .ArtifactName }}"
  short_description: Inspect a Portolan service mesh
  description: Checks a Portolan service mesh, explains why a call fails, and shows the traffic and the callers of each port.
  caveats: For shell completion, add a link named kubectl_complete-portolan to kubectl-portolan in your PATH.
  skip_upload: true
