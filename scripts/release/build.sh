#!/usr/bin/env bash
# Builds the release artifacts of the checked-out commit into bin/release. docs/contributing/releasing.md lists them. Run it with
# make release, which builds the tools.
# environment: RELEASE_URL (where the files will be downloadable), IMAGE_REPOSITORY (where the image will be pushed)
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
tools=$root/bin
die() { echo "make release: $*" >&2 && exit 1; }

commit=$(git -C "$root" rev-parse HEAD 2> /dev/null) || die "$root is not a git checkout: clone the repository"
changed=$(git -C "$root" status --short --untracked-files=no)
[ -z "$changed" ] || die "a release contains only what is committed: commit or stash these changes:"$'\n'"$changed"
VERSION=$("$root/scripts/release/version.sh")
number='(0|[1-9][0-9]*)'
[[ $VERSION =~ ^v$number\.$number\.$number(-[0-9A-Za-z.-]+)?$ ]] || die "the tag of $VERSION is not a version: use a tag such as v1.2.3 or v1.2.3-rc.1"
# Nothing is published, so by default the Krew manifest names a reserved domain that never resolves.
RELEASE_URL=${RELEASE_URL:-https://unpublished.invalid}
[[ $RELEASE_URL =~ ^https?://[^[:space:]]+$ ]] || die "RELEASE_URL=$RELEASE_URL: use a URL such as https://example.org/portolan/$VERSION"
repository=${IMAGE_REPOSITORY:-docker.io/portolan/registrar}
[[ $repository =~ ^[A-Za-z0-9.-]+(:[0-9]+)?/[a-z0-9._/-]+$ ]] ||
  die "IMAGE_REPOSITORY=$repository: use a registry and a path without a tag, such as registry.example.org/portolan"

# The result must depend only on the commit: not on untracked files, the clock, or the user's settings.
work=$(mktemp -d)
trap 'rm -rf "$work" "$tools/release.part"' EXIT
umask 022
SOURCE_DATE_EPOCH=$(git -C "$root" log -1 --format=%ct)
export VERSION RELEASE_URL=${RELEASE_URL%/} SOURCE_DATE_EPOCH CGO_ENABLED=0 GOWORK=off LC_ALL=C TZ=UTC
export GOFLAGS='-trimpath -gcflags=all=-dwarf=false' # shares the Makefile's build cache
git clone --quiet --shared --no-checkout --config core.autocrlf=false "$root" "$work/source"
cd "$work/source"
git checkout --quiet --detach "$commit"
out=$tools/release.part
rm -rf "$out"
mkdir "$out"

build_archives() {
  # GoReleaser archives binaries in the order in which their builds finish, so it must run one at a time.
  "$tools/goreleaser" release --snapshot --config scripts/release/goreleaser.yaml --timeout 2h --parallelism 1
  cp bin/dist/*.tar.gz bin/dist/*.zip "$out/"
  cp bin/dist/krew/portolan.yaml "$out/krew.yaml"
}

build_image() {
  local label=org.opencontainers.image
  go run ./scripts/lab/pack -compress -o "$out/image.tar" -name "$repository:$VERSION" \
    -label "$label.version=$VERSION" -label "$label.revision=$commit" -label "$label.licenses=Apache-2.0" \
    bin/dist/registrar_*/registrar bin/dist/portolan_*/portolan bin/dist/hold_*/portolan-hold
}

build_manifests() {
  cp -r registrar/deploy/chart "$work/chart"
  cp LICENSE "$work/chart/"
  sed -i "s,repository: docker.io/portolan/registrar\$,repository: $repository," "$work/chart/values.yaml"
  "$tools/helm" package "$work/chart" --version "${VERSION#v}" --app-version "$VERSION" --destination "$out" > /dev/null
  # --no-hooks leaves out the Job for helm uninstall, which kubectl would create like any other object.
  cat registrar/deploy/namespace.yaml > "$out/install.yaml"
  "$tools/helm" template portolan "$out"/portolan-*.tgz --namespace portolan-system --no-hooks >> "$out/install.yaml"
}

build_sbom() {
  mkdir "$work/programs"
  cp -r bin/dist/*_*/ "$work/programs/"
  # Syft writes the current time and a random ID.
  SYFT_CHECK_FOR_APP_UPDATE=false SYFT_FORMAT_PRETTY=true "$tools/syft" scan "dir:$work/programs" --quiet --base-path "$work/programs" \
    --override-default-catalogers go-module-binary-cataloger --source-name portolan --source-version "$VERSION" --output spdx-json |
    sed -e "s|^\( *\"created\": \)\"[^\"]*\"|\1\"$(date -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)\"|" \
      -e "s|^\( *\"documentNamespace\": \)\"[^\"]*\"|\1\"https://spdx.org/spdxdocs/portolan-$VERSION-$commit\"|" > "$out/sbom.spdx.json"
}

build_archives
build_image
build_manifests
build_sbom
(cd "$out" && sha256sum -- * > "$work/checksums.txt")
mv "$work/checksums.txt" "$out/"
rm -rf "$tools/release"
mv "$out" "$tools/release"
echo "built $VERSION in bin/release:"
ls "$tools/release"
