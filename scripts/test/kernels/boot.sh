#!/usr/bin/env bash
# Boots a kernel in QEMU, runs a program in it as root, and exits with the program's status. It is made for
# go test -exec. The guest has no network device, and sees this machine's /usr and the repository read-only.
# usage: boot.sh KERNEL-DIR PROGRAM [ARGUMENT...]   (download.sh creates KERNEL-DIR)
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd -P)
kernel=$(realpath "$1") program=$2
shift 2
PATH=$PATH:/usr/sbin
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The guest mounts each of these directories at the same path.
shares=(/usr /etc/alternatives "$(realpath "$here/../../..")" "$kernel")
envoy=${ENVOY:+$(realpath "$ENVOY")}
[ -z "$envoy" ] || shares+=("$(dirname "$envoy")")

# The initial file system loads only the modules that it needs to mount the shares.
write_initramfs() {
  local root=$work/initramfs release module n=10 i
  release=$(ls "$kernel/lib/modules")
  mkdir -p "$root/modules"
  cp "$(command -v busybox)" "$root/busybox"
  { ldd "$root/busybox" 2> /dev/null || true; } | sed -n 's,[^/]*\(/[^ ]*\).*,\1,p' | xargs -r cp -L --parents -t "$root"
  for module in $(modprobe -C /dev/null -d "$kernel" -S "$release" --show-depends -a virtio_pci 9pnet_virtio 9p |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    case $module in *.xz) busybox xzcat "$module" ;; *) cat "$module" ;; esac > "$root/modules/$((n++)).ko"
  done
  {
    cat << 'END'
#!/busybox sh
set -e
/busybox mkdir -p /bin /new
/busybox --install -s /bin
share() { mkdir -p "/new$2" && mount -t 9p -o "trans=virtio,version=9p2000.L,msize=512000,$3" "$1" "/new$2"; }
for module in /modules/*; do insmod "$module"; done
mount -t tmpfs -o mode=755 root /new
for dir in bin sbin lib lib64; do ln -s "usr/$dir" "/new/$dir"; done
share work /host rw
END
    for i in "${!shares[@]}"; do printf 'share share%d %q ro,cache=loose\n' "$i" "${shares[i]}"; done
    printf 'exec switch_root /new %q %q\n' "$here/guest.sh" "$kernel"
  } > "$root/init"
  chmod +x "$root/init"
  (cd "$root" && find . | busybox cpio -o -H newc > "$work/initramfs.cpio" 2> /dev/null)
}

write_initramfs
mkdir "$work/host"
cp "$program" "$work/host/program"
printf 'cd %q && ENVOY=%q exec /program %s\n' "$(pwd -P)" "$envoy" "${*@Q}" > "$work/host/command"
: > "$work/host/output"

virtfs=(-virtfs "local,path=$work/host,mount_tag=work,security_model=none")
for i in "${!shares[@]}"; do
  virtfs+=(-virtfs "local,path=${shares[i]//,/,,},mount_tag=share$i,security_model=none,multidevs=remap,readonly=on")
done
parameters=(console=ttyS0 quiet panic=-1 no_timer_check tsc=reliable)
# These features are expensive to emulate.
parameters+=(mitigations=off norandmaps init_on_alloc=0 transparent_hugepage=never cryptomgr.notests)
# With -icount, the guest's clock advances by a nanosecond for each instruction. Timeouts therefore expire as on a
# real machine, however slow the emulation is. While the guest waits for a shared file, such as a module, its clock follows
# real time. QEMU must therefore not run with a low CPU priority.
setpriv --pdeathsig KILL qemu-system-x86_64 -accel tcg -icount shift=0,sleep=on -cpu Westmere -smp 1 -m 3072 \
  -nodefaults -nic none -display none -no-reboot -serial "file:$work/console" "${virtfs[@]}" \
  -kernel "$kernel/vmlinuz" -initrd "$work/initramfs.cpio" \
  -append "${parameters[*]}" &
qemu=$!
trap 'kill "$qemu"' INT QUIT TERM
tail -n +1 -s 0.2 -f --pid "$qemu" "$work/host/output" &
wait "$qemu" || true
wait

if [ ! -s "$work/host/status" ]; then
  echo "boot.sh: the guest stopped before the program exited. Its console:" >&2
  tail -n 60 "$work/console" >&2
  exit 1
fi
exit "$(cat "$work/host/status")"
