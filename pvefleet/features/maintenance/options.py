"""The options of a drain, which ``node.drain``, ``node.reboot``, ``node.shutdown`` and ``cluster.remove`` share."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class DrainOptions:
    """The options of a drain.

    Attributes:
        stop_rest: shut down the guests that cannot leave.
        eject: eject local ISO images.
        include_stopped: also move stopped guests, so that no guest stays.
        suspend_rules: suspend the HA rules that keep guests from leaving.
    """

    stop_rest: bool = False
    eject: bool = False
    include_stopped: bool = False
    suspend_rules: bool = False

    @property
    def flags(self) -> tuple[str, ...]:
        """The options on a command line."""
        flags = {"--stop-rest": self.stop_rest, "--eject": self.eject, "--suspend-rules": self.suspend_rules}
        return tuple(flag for flag, given in flags.items() if given)
