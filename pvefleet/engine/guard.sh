# The start of every guarded script: take the node's lock, read the lease, and define the functions that write.
#
# $1          the run
# $2          its epoch
# $3          the seconds to wait for the lock
# BASE        the directory of the lock, the lease and the runs
# VOID_LEASE  the file that has a copy of a lease which was given up but could not be deleted
# BUSY, DISK  exit statuses; see GuardStatus
# shellcheck disable=SC1007 # "name= other=" assigns empty values.
# shellcheck disable=SC2153 # $BASE is an argument.
# shellcheck disable=SC2034 # The scripts that follow use $epoch and the fields of the lease.

set -u
umask 077
base=$BASE run=$1 epoch=$2
dir=$base/runs/$run
unwritable() {
  # The shell does not report why a write has failed, but dd does.
  why=$({ mkdir -p "$base" && dd if=/dev/zero of="$base/probe" bs=16k count=1 conv=fsync status=none; } 2>&1)
  rm -f "$base/probe" 2>/dev/null
  echo "cannot write to $base${why:+: ${why##*: }}"
  exit "$DISK"
}
[ -d "$base/runs" ] || mkdir -p "$base/runs" || unwritable
# flock needs no write access, so that a read-only node can still report and give up its lease.
[ -e "$base/lock" ] || true >>"$base/lock" || unwritable
exec 9<"$base/lock"
flock -w "$3" 9 || { echo "another pvefleet command is still running on this node"; exit "$BUSY"; }
held_run= held_epoch=0 held_by= held_in=
[ ! -s "$base/lease" ] || IFS='	' read -r held_run held_epoch held_by held_in <"$base/lease"
if [ -e "$VOID_LEASE" ] && cmp -s "$base/lease" "$VOID_LEASE"; then held_run= held_epoch=0 held_by= held_in=; fi
drop_lease() {
  rm -f "$base/lease" 2>/dev/null || cat "$base/lease" >"$VOID_LEASE"
}
put() {
  # put FILE LINE: replace the file atomically
  printf '%s\n' "$2" >"$1.new" && sync "$1.new" && mv -T "$1.new" "$1" && sync "${1%/*}"
}
note() {
  # The leading newline separates the entry from a line that a full disk or a power cut left incomplete.
  printf '\n%s\n' "$1" >>"$dir/journal" && sync "$dir/journal"
}
