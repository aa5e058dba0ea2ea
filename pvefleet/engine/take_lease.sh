# Take the node's lease. It follows guard.sh.
#
# $4           the owner
# $5           the fingerprint of the cluster; optional
# HELD, STALE  exit statuses; see GuardStatus
# VOID_LEASE   as in guard.sh
# shellcheck disable=SC2154 # guard.sh sets $base, $dir, $run, $epoch and the fields of the lease.
# shellcheck disable=SC2034 # take_lease_script() prints $idle_times.

if [ -n "$held_run" ] && [ "$held_run" != "$run" ]; then
  printf '%s\t%s\t%s\t%s\n' "$held_run" "$held_epoch" "$held_by" "$held_in"
  exit "$HELD"
fi
if [ "$held_run" = "$run" ] && [ "$held_epoch" -ge "$epoch" ]; then
  echo "attempt $held_epoch has taken over this run"
  exit "$STALE"
fi
# Find the last time a lease was taken or released. Both modify this directory. With no runs, there never was one.
idle_times=ever
for run_directory in "$base/runs"/*; do
  [ ! -e "$run_directory" ] || idle_times="$(date +%s.%N) $(stat -c %.Y "$base")"
  break
done
if ! { mkdir -p "$dir" && put "$base/lease" "$run	$epoch	$4${5:+	$5}"; }; then
  # The new attempt may go on without this node, so an earlier attempt must not act here again.
  drop_lease || { echo "cannot revoke the lease of attempt $held_epoch"; exit 1; }
  rmdir "$dir" 2>/dev/null
  unwritable
fi
[ ! -e "$VOID_LEASE" ] || rm -f "$VOID_LEASE"
[ ! -e "$dir/pause" ] || rm -f "$dir/pause"
