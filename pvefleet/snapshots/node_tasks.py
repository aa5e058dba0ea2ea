"""The queued tasks that take and delete a snapshot, and that clean up after the native command has failed.

The cleanup runs on the node, even if pvefleet no longer follows the task. The task still reports the original failure.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from pvefleet.engine.procedure import Command
from pvefleet.facts.replication import LOGS
from pvefleet.guests.guest_lanes import PROGRAMS, PlacedGuest
from pvefleet.guests.locks import CONFIG_DIRECTORIES, UNLOCK_SCRIPT

_PMXCFS_TIMEOUT = 600
"""The timeout for /etc/pve to become writable. If quorum is lost for longer, the guest is reported with its lock."""

_TRIES = 5
_REPLICATION_START_TIMEOUT = 180
"""The timeout for a replication run to start, not to end. It covers the scheduler's one-minute cycle and other jobs."""

# Proxmox VE finishes a snapshot by writing the guest's configuration. If quorum was lost meanwhile, that write fails
# and leaves the lock and a snapshot that is on all disks but never becomes complete. Only this task knows that both are
# its own: nothing else can use a locked guest or a name that is taken. It therefore removes them as soon as /etc/pve is
# writable again, even if pvefleet no longer follows the task. The task keeps its failure, and a run that follows it
# retries. The deletion can fail too and leave a lock of its own, which is removed regardless of the result.
_CLEAN_UP_CREATION = f"""\
folder=$1 program=$2 id=$4 own=$5
why=$(tail -n 1 "/proc/$$/fd/1")
case $why in *"'/etc/pve/"*) ;; *) exit "$said" ;; esac
unlock() (
{UNLOCK_SCRIPT})
left() {{ [ -n "$(sed -n "/^\\[$own]/,/^\\[/s/^snapstate: //p" "/etc/pve/local/$folder/$id.conf")" ]; }}
end=$(($(date +%s) + {_PMXCFS_TIMEOUT})) tries=0
while [ ! -L /etc/pve/local ] || left; do
  if [ -L /etc/pve/local ] && unlock "$program" "$folder" "$id" snapshot snapshot-delete; then
    [ "$tries" -lt {_TRIES} ] || break
    ! "$program" delsnapshot "$id" "$own" || break
    tries=$((tries + 1))
  else
    [ "$(date +%s)" -lt "$end" ] || break
  fi
  sleep $((1 + 5 * tries))
done
echo "$why"
exit "$said"
"""


# A failed deletion leaves its lock, which blocks backups and starts until it is removed. A partly deleted snapshot
# needs no lock. A lock that existed before belongs to another task and is kept.
#
# If a replication job lacks its own snapshot, Proxmox VE deletes no snapshot until the job has run. The plan runs the
# job first if it detects this. The script covers the other cases: disks that were not read, or a job that was created
# or a rollback that was done after planning. Each replication run rewrites the job's log. During that run the guest is
# locked, and the run that follows this task retries later.
#
# Proxmox VE destroys a disk's snapshot before it removes the disk from the configuration. If that write fails, every
# later deletion fails on the missing snapshot. Only this task knows that it destroyed the snapshot itself, so it
# finishes the deletion, with force if necessary.
_CLEAN_UP_DELETION = f"""\
folder=$1 jobs=$2 program=$3 id=$5 own=$6
shift 2
why=$(tail -n 1 "/proc/$$/fd/1")
job=${{why#*"needed by replication job '"}} job=${{job%%"'"*}}
case "$why: $jobs " in *"run replication first:"*" $job "*)
  log={LOGS}/$job
  before=$(stat -c %y "$log") end=$(($(date +%s) + {_REPLICATION_START_TIMEOUT}))
  pvesr schedule-now "$job"
  while [ "$(stat -c %y "$log")" = "$before" ] && [ "$(date +%s)" -lt "$end" ]; do sleep 1; done
  "$@" && exit
  said=$? why=$(tail -n 1 "/proc/$$/fd/1")
  case $why in *"run replication first") why="$why$(sed -n '$s/.* end replication job with error//p' "$log")" ;; esac ;;
esac
unlock() (
{UNLOCK_SCRIPT})
end=$(($(date +%s) + {_PMXCFS_TIMEOUT})) attempt=first
while :; do
  case $why in *"is locked"* | *"migration lock"*) exit "$said" ;; esac
  until [ -L /etc/pve/local ] && unlock "$program" "$folder" "$id" snapshot-delete; do
    [ "$(date +%s)" -lt "$end" ] || break 2
    sleep 1
  done
  state=$(sed -n "/^\\[$own]/,/^\\[/s/^snapstate: //p" "/etc/pve/local/$folder/$id.conf")
  case $attempt:$state:$why in
  first:delete:*"'/etc/pve/"*) attempt=second ;;
  second:delete:*"could not find any snapshots to destroy"*) attempt=forced && set -- "$@" --force 1 ;;
  *) break ;;
  esac
  "$@" && exit
  said=$? why=$(tail -n 1 "/proc/$$/fd/1")
done
echo "$why"
exit "$said"
"""


def queue_snapshot(place: PlacedGuest, name: str, options: Sequence[str], *, max_parallel: int) -> Command:
    """Return the command that queues the task which takes a snapshot.

    *options* are passed to ``qm snapshot`` or ``pct snapshot``. *max_parallel* limits the concurrent tasks on the
    guest's node.
    """
    native = (PROGRAMS[place.type], "snapshot", str(place.vmid), name, *options)
    return _queue(
        place, native, _CLEAN_UP_CREATION, (CONFIG_DIRECTORIES[place.type],), shlex.join(native), max_parallel
    )


def queue_deletion(
    place: PlacedGuest, name: str, *, force: bool, jobs: Sequence[str] = (), max_parallel: int
) -> Command:
    """Return the command that queues the task which deletes a snapshot. *force* bypasses Proxmox VE's checks.

    *jobs* are the IDs of the guest's replication jobs that the task may run if Proxmox VE requires that.
    """
    native = (PROGRAMS[place.type], "delsnapshot", str(place.vmid), name, *(("--force", "1") if force else ()))
    # A plain join is enough: snapshot names need no quoting, and there may be thousands of them.
    return _queue(
        place,
        native,
        _CLEAN_UP_DELETION,
        (CONFIG_DIRECTORIES[place.type], " ".join(jobs)),
        " ".join(native),
        max_parallel,
    )


def _queue(
    place: PlacedGuest,
    native: Sequence[str],
    cleanup_script: str,
    arguments: Sequence[str],
    note: str,
    max_parallel: int,
) -> Command:
    cleanup = ("/bin/sh", "-c", cleanup_script, "pvefleet-snapshot", *arguments, *native)
    return place.queue(native, max_parallel=max_parallel, on_failure=cleanup, note=note)
