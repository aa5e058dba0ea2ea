"""The report of ``ha.recover``: why HA does no more for a guest, and the ways out."""

from __future__ import annotations

from dataclasses import dataclass

from pvefleet.cluster.report import ClusterReport


@dataclass(frozen=True, slots=True)
class Way:
    """One way out.

    Attributes:
        name: what ``--way`` takes; empty for a command of its own, which has proofs and options that this one has not.
        does: what is done, a clause.
        costs: what it costs, a clause.
        command: how it is typed.
    """

    name: str
    does: str
    costs: str
    command: str


@dataclass(frozen=True, slots=True)
class RecoverReport(ClusterReport):
    """The whole of ``ha.recover`` where no way is chosen.

    Attributes:
        guest: what HA calls it, and its name.
        state: the manager's word; empty where it does not know the guest.
        node: where its configuration is.
        running: does it run? None where nobody could say.
        reasons: why it is so, as the cluster shows it, a clause each.
        journal: what HA and the guest's tasks said of it, the oldest first: ``TIME NODE MESSAGE``.
        ways: the ways out, the one that costs least first; empty where there is nothing to recover.
    """

    guest: str
    state: str
    node: str
    running: bool | None
    reasons: tuple[str, ...]
    journal: tuple[str, ...]
    ways: tuple[Way, ...]

    @property
    def besides(self) -> str:
        """What is wrong with the guest: the findings are about the nodes."""
        return f"{self.guest} is in {self.state} state" if self.ways else ""
