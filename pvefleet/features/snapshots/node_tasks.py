"""The queued tasks that take and delete a snapshot, and that clean up after the native command has failed.

The cleanup runs on the node, even if pvefleet no longer follows the task. The task still reports the original failure.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine.commands import UNLIMITED, Command
from pvefleet.facts.guests.replication import LOGS
from pvefleet.features.guests.locks.removal import UNLOCK_SCRIPT
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES, PROGRAMS

_PMXCFS_TIMEOUT = 600
"""The timeout for /etc/pve to become writable. If quorum is lost for longer, the guest is reported with its lock."""

_UNLOCK = f"unlock() (\n{UNLOCK_SCRIPT})"
_CLEAN_UP_CREATION = shell_script(__package__, "clean_up_creation.sh", _UNLOCK, PMXCFS_TIMEOUT=_PMXCFS_TIMEOUT)
_CLEAN_UP_DELETION = shell_script(
    __package__, "clean_up_deletion.sh", _UNLOCK, JOB_LOG_PREFIX=f"{LOGS}/", PMXCFS_TIMEOUT=_PMXCFS_TIMEOUT
)


def queue_snapshot(place: PlacedGuest, name: str, options: Sequence[str], *, max_parallel: int) -> Command:
    """Return the command that queues the task which takes a snapshot.

    *options* are passed to ``qm snapshot`` or ``pct snapshot``. *max_parallel* limits the concurrent tasks on the
    guest's node.
    """
    native = (PROGRAMS[place.type], "snapshot", str(place.vmid), name, *options)
    cleanup = _cleanup(_CLEAN_UP_CREATION, CONFIG_DIRECTORIES[place.type], *native)
    return place.queue(native, max_parallel=max_parallel, on_failure=cleanup, note=shlex.join(native))


def queue_deletion(
    place: PlacedGuest, name: str, *, force: bool, jobs: Sequence[str] = (), max_parallel: int
) -> Command:
    """Return the command that queues the task which deletes a snapshot. *force* bypasses Proxmox VE's checks.

    *jobs* are the IDs of the guest's replication jobs that the task may run if Proxmox VE requires that. The task
    has no timeout, because merging a volume chain or wiping a volume takes time in proportion to the data.
    """
    native = (PROGRAMS[place.type], "delsnapshot", str(place.vmid), name, *(("--force", "1") if force else ()))
    cleanup = _cleanup(_CLEAN_UP_DELETION, CONFIG_DIRECTORIES[place.type], " ".join(jobs), *native)
    # A plain join is enough: snapshot names need no quoting, and there may be thousands of them.
    return place.queue(native, max_parallel=max_parallel, on_failure=cleanup, note=" ".join(native), seconds=UNLIMITED)


def _cleanup(script: str, *arguments: str) -> tuple[str, ...]:
    return ("/bin/sh", "-c", script, "pvefleet-snapshot", *arguments)
