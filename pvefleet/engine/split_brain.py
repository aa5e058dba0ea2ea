"""Refuse changes while more than one partition is quorate. No I/O.

When the partitions reconnect, one copy of /etc/pve replaces the other, so a change on either side may be lost. The
checks of a procedure cannot detect that, because each side looks healthy by itself.
"""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.model.cluster import Cluster
from pvefleet.model.quorum.state import split_brain_findings


def find_split_brain(cluster: Cluster) -> Finding | None:
    """Return the finding for a split brain, or None if the facts show none."""
    return next(split_brain_findings(cluster), None)


def refusal(finding: Finding, *, lease_of: str = "") -> Refused:
    """Return the error for a split brain. *lease_of* is a run whose lease would block the commands of the runbook."""
    *warnings, runbook = finding.advice
    release = pvefleet_step(
        "Release the lease of this run, which would block the runbook", TaskCall("run.clean --run", lease_of)
    )
    return Refused(
        f"refused, no changes were made: {finding.message} ({finding.code})",
        hint=(*warnings, *([release] if lease_of else []), runbook),
    )


@dataclass
class SplitBrainWatch:
    """Remembers a split brain that a poll of a run has shown, because not every poll reads the corosync membership.

    Attributes:
        exempt: the steps of this attempt may act in a split brain.
        reason: why no step may act; empty if steps may act.
    """

    exempt: bool = False
    reason: str = ""
    _quorate_nodes: frozenset[str] = frozenset()

    def update(self, cluster: Cluster) -> None:
        """Evaluate a poll. A split brain has ended only if every node that was quorate has reported its membership."""
        if self.exempt:
            return
        partitions = cluster.membership.partitions
        if finding := find_split_brain(cluster):
            self.reason = f"{finding.message} ({finding.code})"
            self._quorate_nodes = frozenset(name for part in partitions if part.quorate for name in part.viewers)
        elif self._quorate_nodes <= {name for part in partitions for name in part.viewers}:
            self.reason = ""
