"""The report of ``ha.recover``: why an HA resource is stuck, and the methods to recover it."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.core.advice import Fix
from pvefleet.core.report import ClusterReport


@dataclass(frozen=True, slots=True)
class HaRecoveryMethod:
    """A recovery method.

    Attributes:
        name: the value for ``--way``; empty if the method is a separate command with its own checks and options.
        does: a clause that describes the action.
        costs: a clause that describes the impact.
        command: the command line to run.
    """

    name: str
    does: str
    costs: str
    command: str


@dataclass(frozen=True, slots=True)
class RecoverReport(ClusterReport):
    """The report of ``ha.recover`` if no method was chosen.

    Attributes:
        guest: the resource ID and the guest's name.
        state: the state in the manager status; empty if the CRM does not know the resource.
        node: the node that has the guest's configuration.
        running: whether the guest is running; None if unknown.
        reasons: one clause for each cause that the cluster's state shows.
        journal: the error messages of HA and of the guest's tasks, oldest first, as ``TIME NODE MESSAGE``.
        ways: the recovery methods, the least disruptive first; empty if there is nothing to recover.
        repairs: what must be repaired before the guest can start.
    """

    guest: str
    state: str
    node: str
    running: bool | None
    reasons: tuple[str, ...]
    journal: tuple[str, ...]
    ways: tuple[HaRecoveryMethod, ...]
    repairs: Fix = ()

    @property
    def other_problem(self) -> str:
        """The resource's problem. The report's findings cover only the nodes."""
        return f"{self.guest} is in {self.state} state" if self.ways else ""
