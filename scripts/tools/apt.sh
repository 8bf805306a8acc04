#!/usr/bin/env bash
# Runs apt-get, and waits while another process holds one of its locks, as automatic updates do after a boot.
# APT_LOCK_TIMEOUT limits the wait, in seconds. usage: apt.sh APT-GET-ARGUMENT...
#
# apt's own DPkg::Lock::Timeout covers only dpkg's locks, and not the locks of the package lists and the archives.
set -euo pipefail
timeout=${APT_LOCK_TIMEOUT:-600}
[[ $timeout =~ ^(0|[1-9][0-9]*)$ ]] || { echo "apt.sh: APT_LOCK_TIMEOUT=$timeout: want a number of seconds" >&2 && exit 2; }
announced=

while :; do
  status=0
  # Only the message distinguishes a held lock from other errors, so it must not be translated.
  { errors=$(LC_ALL=C apt-get -o DPkg::Lock::Timeout=0 "$@" 2>&1 >&3 3>&-) || status=$?; } 3>&1
  lock=$(sed -n 's/^E: Could not get lock //p' <<< "$errors")
  [ "$status" != 0 ] && [ -n "$lock" ] || break
  if [ "$SECONDS" -ge "$timeout" ]; then
    errors+=$'\n'"apt.sh: the lock is still held after $timeout seconds: let that process finish, or raise APT_LOCK_TIMEOUT"
    break
  fi
  [ "$lock" = "$announced" ] || echo "apt.sh: waiting up to $timeout seconds for the lock $lock" >&2
  announced=$lock
  sleep 1
done
[ -z "$errors" ] || echo "$errors" >&2
exit "$status"
