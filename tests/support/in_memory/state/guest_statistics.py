"""The RRD files of the guests. By default, an in-memory node has none."""

from __future__ import annotations

from collections.abc import Mapping

from tests.support.in_memory.node import Answer, WorldNode

RUNNING = None


def last_samples_answer(at: float, stopped_seconds: Mapping[int, int | None]) -> Answer:
    """Return a value for ``overrides["last-samples"]``. Each guest has for how long it was stopped, or RUNNING."""
    lines = (
        f"{vmid} {int(at)} {'running' if seconds is RUNNING else f'stopped {int(at) - seconds}'}\n"
        for vmid, seconds in stopped_seconds.items()
    )
    return 0, "".join(lines), ""


class GuestStatistics:
    def _last_samples(self, node: WorldNode) -> Answer:
        return 0, "", ""

    def _running_before_boot(self, node: WorldNode) -> Answer:
        return 0, "", ""
