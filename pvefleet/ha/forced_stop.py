"""The plan's warning about a shutdown by HA. HA passes its own timeout, so ``down=`` does not apply."""

from __future__ import annotations

from collections.abc import Iterable

from pvefleet.ha.shutdown_finding import HA_SHUTDOWN_TIMEOUT

_WARNINGS = {
    "vm": f"HA stops a VM by force after {HA_SHUTDOWN_TIMEOUT} s",
    "ct": f"HA waits {HA_SHUTDOWN_TIMEOUT} s for a container and does not stop it by force",
}


def shutdown_warning(sids: Iterable[str]) -> str:
    """Describe what happens to these HA resources if they do not shut down in time."""
    types = {sid.partition(":")[0] for sid in sids}
    return "; ".join(warning for kind, warning in _WARNINGS.items() if kind in types)
