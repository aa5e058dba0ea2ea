"""The state that the CRM assigns to each node: online, maintenance, unknown, fence or gone."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from .timing import Timing

ONLINE, MAINTENANCE, UNKNOWN, FENCE, GONE = "online", "maintenance", "unknown", "fence", "gone"


class NodeStates:
    """The node states across CRM rounds. `states` is the `node_status` field of manager_status."""

    def __init__(self, states: dict[str, str], timing: Timing, log: Callable[[str], None]) -> None:
        self.states = states
        self._timing, self._log = timing, log
        self._last_online: dict[str, float] = {}
        self._left: dict[str, float] = {}

    def enter(self, node: str, state: str) -> None:
        """Set a node's state and log the change."""
        old = self.states.get(node, UNKNOWN)
        self.states[node] = state
        if old != state:
            self._log(f"node '{node}': state changed from '{old}' => '{state}'")

    def update(self, members: Mapping[str, bool], modes: Mapping[str, str], now: float) -> None:
        """Update the states from the partition's membership and the mode of each node's LRM."""
        for node, online in members.items():
            self._left.pop(node, None)
            state = self.states.get(node, UNKNOWN)
            if not online:
                if state in (ONLINE, GONE):
                    self.enter(node, UNKNOWN)
                continue
            self._last_online[node] = now
            if state != FENCE:
                self.enter(node, MAINTENANCE if modes.get(node) == "maintenance" else ONLINE)
        for node in [node for node in self.states if node not in members]:
            if self.states[node] in (ONLINE, UNKNOWN, MAINTENANCE):
                self.enter(node, GONE)
            elif self.states[node] == GONE and now - self._left.setdefault(node, now) > self._timing.gone:
                self._log(f"deleting gone node '{node}', not a cluster member anymore.")
                del self.states[node]

    def is_alive(self, node: str) -> bool:
        """Return whether the node is online or in maintenance."""
        return self.states.get(node) in (ONLINE, MAINTENANCE)

    def is_lost(self, node: str, now: float) -> bool:
        """Return whether the node has been offline for longer than the fence delay."""
        if self.is_alive(node):
            return False
        return now - self._last_online.setdefault(node, now) > self._timing.fence_delay

    @property
    def online(self) -> frozenset[str]:
        """The nodes that can receive guests."""
        return frozenset(node for node, state in self.states.items() if state == ONLINE)
