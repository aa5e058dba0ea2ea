# Take the cluster-wide lock, or print the run that holds it. It follows guard.sh.
#
# CLUSTER_LOCK    the lock directory in /etc/pve
# CLOSED_PATTERN  the regular expression for the journal line that closes a run
# HELD            the exit status if another run holds the lock
# shellcheck disable=SC2154 # guard.sh sets $base and $run.

if timeout 5 mkdir "$CLUSTER_LOCK" 2>/dev/null; then
  echo "$run" | timeout 5 tee "$CLUSTER_LOCK/owner" >/dev/null || exit 1
else
  owner=$(timeout 3 cat "$CLUSTER_LOCK/owner" 2>/dev/null)
  if [ -z "$owner" ]; then
    # The owner died between creating the lock and writing its name. pmxcfs removes a lock that is two minutes old.
    timeout 5 touch -d @0 "$CLUSTER_LOCK" 2>/dev/null
    timeout 5 mkdir "$CLUSTER_LOCK" 2>/dev/null || exit "$HELD"
    echo "$run" | timeout 5 tee "$CLUSTER_LOCK/owner" >/dev/null || exit 1
  elif [ "$owner" != "$run" ]; then
    # A closed run needs no lock. It may have left this one behind because it had no quorum.
    # Only its last entry counts, because run.undo opens a failed run again.
    if ! grep -s '"step":""' "$base/runs/$owner/journal" | tail -n 1 | grep -qE "$CLOSED_PATTERN"; then
      echo "$owner"
      exit "$HELD"
    fi
    echo "$run" | timeout 5 tee "$CLUSTER_LOCK/owner" >/dev/null || exit 1
    # Another process may be taking over the same lock. The last writer wins.
    sleep 0.3
    [ "$(timeout 3 cat "$CLUSTER_LOCK/owner" 2>/dev/null)" = "$run" ] || exit "$HELD"
  fi
fi
