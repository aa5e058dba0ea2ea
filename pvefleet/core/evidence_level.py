"""The evidence levels. They are separate from the evidence records because every command loads the inventory."""

from enum import StrEnum


class Level(StrEnum):
    """The strength of the evidence that a node is down."""

    E0 = "E0"
    """No evidence: the node shows a sign of life, or was not probed thoroughly enough."""
    E1 = "E1"
    """No response on any path from two vantage points. Never sufficient, because an isolated node looks the same."""
    E2 = "E2"
    """E1, and the node's watchdog was armed and has expired, so the node has reset itself."""
    E3 = "E3"
    """E1, and an operator states that the node is off, and how they know."""
    E4 = "E4"
    """E1, and the node's BMC reported power off twice."""

    @property
    def rank(self) -> int:
        """The number of the level, from 0."""
        return int(self.value[1])
