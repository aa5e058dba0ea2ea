# The start of every guarded script: take the node's lock, read the lease, and define the functions that write.
#
# $1          the run
# $2          its epoch
# $3          the seconds to wait for the lock
# BASE        the directory of the lock, the lease and the runs
# BUSY, DISK  exit statuses; see GuardStatus
# shellcheck disable=SC1007 # "name= other=" assigns empty values.
# shellcheck disable=SC2153 # $BASE is an argument.
# shellcheck disable=SC2034 # The scripts that follow use $epoch and the fields of the lease.

set -u
umask 077
base=$BASE run=$1 epoch=$2
dir=$base/runs/$run
unwritable() { echo "cannot write to $base"; exit "$DISK"; }
[ -d "$base/runs" ] || mkdir -p "$base/runs" || unwritable
exec 9>>"$base/lock" || unwritable
flock -w "$3" 9 || { echo "another pvefleet command is still running on this node"; exit "$BUSY"; }
held_run= held_epoch=0 held_by= held_in=
[ ! -s "$base/lease" ] || IFS='	' read -r held_run held_epoch held_by held_in <"$base/lease"
put() {
  # put FILE LINE: replace the file atomically
  printf '%s\n' "$2" >"$1.new" && sync "$1.new" && mv -T "$1.new" "$1" && sync "${1%/*}"
}
note() {
  # The leading newline separates the entry from a line that a full disk or a power cut left incomplete.
  printf '\n%s\n' "$1" >>"$dir/journal" && sync "$dir/journal"
}
