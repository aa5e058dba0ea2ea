"""The guard's script and its unit."""

from __future__ import annotations

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.facts.agent.black_box import FOLDER
from pvefleet.facts.agent.guard import DIRECTORY, TAG
from pvefleet.facts.guests.pending_imports import LIST_PROCESSES

SCRIPT = f"{FOLDER}/guard"
RUNTIME = f"/run/{TAG}.membership"
_BOOT_SECONDS = 3
_WATCH_SECONDS = 180
"""A sender that has lost only corosync can begin further transfers until its watchdog resets it."""

UNIT = f"""\
[Unit]
Description=pvefleet: protect unreplicated data after a failure of this node
After=pve-cluster.service zfs-mount.service
Before=corosync.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=-/bin/sh {SCRIPT} boot
ExecStop=-/bin/sh {SCRIPT} stop
TimeoutStartSec={_BOOT_SECONDS + 1}
TimeoutStopSec=1
# Do not wait for a zfs command that hangs in the kernel.
KillMode=process
SendSIGKILL=no

[Install]
WantedBy=multi-user.target
"""
"""Only orders itself before corosync. No other unit requires it, so its failure keeps nothing from starting."""


def guard_script(program: str) -> str:
    """Return the script. *program* is the path of pvefleet."""
    return "# Managed by pvefleet.\n" + shell_script(
        __package__,
        "guard.sh",
        LIST_PROCESSES,
        PROGRAM=program,
        DIRECTORY=DIRECTORY,
        RUNTIME=RUNTIME,
        TAG=TAG,
        BOOT_SECONDS=_BOOT_SECONDS,
        WATCH_SECONDS=_WATCH_SECONDS,
    )
