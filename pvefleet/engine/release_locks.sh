# Release the node's lease and the cluster-wide lock if this run holds them, and exit. It follows guard.sh.
#
# CLUSTER_LOCK  the lock directory in /etc/pve
# shellcheck disable=SC2154 # guard.sh sets $base, $run, $epoch and the fields of the lease.

had_lease=
if [ "$held_run" = "$run" ] && [ "$held_epoch" = "$epoch" ]; then
  had_lease=yes
  drop_lease
  sync "$base"
fi
is_own_lock() {
  if [ -e "$CLUSTER_LOCK/owner" ] && owner=$(timeout 3 cat "$CLUSTER_LOCK/owner" 2>/dev/null); then
    [ "$owner" = "$run" ]
  else
    # Another node may have failed after removing the owner file: on a full disk, that write stops its pmxcfs.
    [ -n "$had_lease" ] && [ -d "$CLUSTER_LOCK" ]
  fi
}
if is_own_lock; then
  # pmxcfs briefly rejects writes when a node joins or leaves.
  # shellcheck disable=SC2016
  timeout 12 sh -c 'for pause in 0 0.3 1 2; do
    sleep $pause
    owner=$(cat "$1/owner" 2>/dev/null)
    [ "${owner:-$2}" = "$2" ] || break
    [ -z "$owner" ] || rm -f "$1/owner"
    if rmdir "$1" 2>/dev/null || [ ! -d "$1" ]; then break; fi
  done' sh "$CLUSTER_LOCK" "$run"
fi
exit 0
