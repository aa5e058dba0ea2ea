"""Recognize the commands that protect data. Later steps rely on their effect, so an exit code is not enough."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.features.runbooks.filled import split_cluster_option
from pvefleet.features.runbooks.runbook import Runbook

_NATIVE_PROTECTION = re.compile(
    r"pvesr disable|--failback[ =]0|--nofailback[ =]1|ha-auto-rebalance=0|--state[ =](?:ignored|disabled)"
    r"|--onboot[ =]0|systemctl mask|zfs (?:rename|snapshot|hold)|\.kill_pvesm|osd set nobackfill"
)


def protects_data(command: tuple[str, ...]) -> bool:
    """Check whether a pvefleet command protects data. Such a command has nothing to do once its effect is in place."""
    task, *arguments = split_cluster_option(command)[1]
    options = " ".join(arguments).replace("=", " ")
    if task in ("ha.set", "ha.set-group"):
        return "--failback no" in options
    if task == "guest.shutdown":
        return "--hold-for " in options
    return task in ("replication.disable", "guest.salvage") and "--plan" not in arguments


def unverified_protections(runbook: Runbook) -> Iterator[str]:
    """Yield a message for each step that protects data with native commands, and has no ``after`` condition."""
    for step in runbook.steps:
        if not step.after and (command := _NATIVE_PROTECTION.search(step.native.text)):
            yield (
                f"{runbook.file}: line {step.title.line}: this step protects data ({command[0]}), "
                "but does not verify the effect; add an after item"
            )
