"""The rule that a printed command which deletes something needs the same proof as a step that deletes it.

The rule covers guest data, guest configurations, storages, replication jobs and Ceph's daemons. It does not cover HA
and SDN settings, keys and certificates, which hold no data and can be created again.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.core.advice import NextStepKind
from pvefleet.model.advice.deletion import Deletion
from tests.support.advice_rules.advice import Advice

_DELETING_COMMANDS = (
    r"zfs (?:destroy|rollback)",
    r"zpool (?:destroy|labelclear)",
    r"(?:lv|vg|pv)remove|wipefs|blkdiscard",
    r"pvesm (?:free|remove|prune-backups)",
    r"rbd (?:\S+ )*?(?:rm|remove|purge|rollback)",
    r"btrfs subvolume delete",
    r"qemu-img snapshot -[ad]",
    r"(?:qm|pct|\{\w*\}) (?:destroy|delsnapshot|rollback|disk unlink)",
    r"pvesr delete",
    r"(?:pve)?ceph (?:osd|pool|osd pool|fs) (?:purge|destroy|rm|delete)",
)
DELETING_COMMAND = re.compile(rf"(?<![\w-])(?:{'|'.join(_DELETING_COMMANDS)})(?![\w-])")
"""The start of a native command that deletes. ``{}`` stands for a program name that is filled in later."""
PASTABLE_DELETION = re.compile(rf"{DELETING_COMMAND.pattern}(?: -[-\w]+)* (?:\S*[/@:$\d{{]|[A-Z]{{3,}}\b)")
"""Such a command with an operand. A sentence may name the program alone, because that cannot be pasted."""
_REMOVES_GUEST_FILES = re.compile(r"(?<![\w-])rm [^&;|]*(?:/etc/pve/nodes|/qemu-server/|/lxc/|/images/|/dump/)")
_SAVES_A_COPY = re.compile(r"cp -r /etc/pve/nodes\S* \S.*&& rm ")

_proven: set[str] = set()
"""The commands that a Deletion has released in this process."""
_proven_command = vars(Deletion)["proven_command"].fget


def _record_proven_command(deletion: Deletion) -> str:
    command: str = _proven_command(deletion)
    _proven.add(command)
    return command


# A step is copied and reworded on its way to a report, so only its command shows where it came from.
setattr(Deletion, "proven_command", property(_record_proven_command))  # noqa: B010


def is_deleting(command: str) -> bool:
    """Check whether a native command line deletes something. Files that it copies first are only moved."""
    removes_files = _REMOVES_GUEST_FILES.search(command) and not _SAVES_A_COPY.search(command)
    return bool(DELETING_COMMAND.search(command) or removes_files)


def violations(advice: Advice) -> Iterator[str]:
    """Yield one sentence for each command of *advice* that deletes something without proof."""
    for step in advice.steps:
        if step.kind is NextStepKind.NATIVE and is_deleting(step.command) and step.command not in _proven:
            yield f"`{step.command}` deletes something, but is not the proven command of a Deletion"
