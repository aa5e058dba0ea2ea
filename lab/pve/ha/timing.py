"""All intervals and timeouts of the HA stack: the real values, scaled for the lab."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Timing:
    """The HA intervals in seconds, which are the real values multiplied by `scale`.

    `haste` additionally divides the round intervals. It does not shorten the watchdog, lock and fencing timeouts.
    """

    scale: float = 1.0
    haste: float = 1.0

    @property
    def busy_round(self) -> float:
        """The interval between rounds of the master CRM or an active LRM."""
        return 10.0 * self.scale / self.haste

    @property
    def idle_round(self) -> float:
        """The interval between rounds of any other CRM or LRM."""
        return 5.0 * self.scale / self.haste

    @property
    def watchdog(self) -> float:
        """The time without an update after which a watchdog-mux client expires."""
        return 60.0 * self.scale

    @property
    def watchdog_warning(self) -> float:
        """The time without an update after which watchdog-mux warns that a client is about to expire."""
        return 50.0 * self.scale

    @property
    def lock(self) -> float:
        """The lifetime of a CRM or LRM lock after its last renewal."""
        return 120.0 * self.scale

    @property
    def fence_delay(self) -> float:
        """The time from a node leaving the quorate partition until the CRM decides to fence it."""
        return 60.0 * self.scale

    @property
    def gone(self) -> float:
        """How long a node that was removed from the cluster remains in the status."""
        return 3600.0 * self.scale

    @property
    def old(self) -> float:
        """The age beyond which a status belongs to a dead daemon. It is not scaled, because operators and tools rely on
        it.
        """
        return 30.0

    @property
    def lost_lock_stop_timeout(self) -> float:
        """How long a stopping LRM waits after losing its lock. It then exits with the watchdog open, which resets the
        node.
        """
        return 90.0 * self.scale

    @property
    def stop_timeout(self) -> float:
        """How long a stopping LRM waits for its guests to be frozen or stopped."""
        return 3600.0 * self.scale


IDLE_AGENT_ROUNDS = 60
IDLE_MANAGER_ROUNDS = 90
WORKERS = 4
DRIFT_SECONDS = 2
