"""A hardware watchdog that a node is told to load, and that is not the one in use."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.ha_view import HaView
from pvefleet.core.finding import Finding
from pvefleet.findings.ha import HARDWARE_WATCHDOG_UNUSED

SOFTWARE = "Software Watchdog"
"""What the kernel calls softdog."""


def watchdog_findings(ha: HaView) -> Iterator[Finding]:
    """Yield the nodes with guests under HA whose watchdog is the kernel's own, though they are told to load another."""
    having = {service.node for service in ha.services.values()}
    for agent in ha.agents:
        module = agent.watchdog.module if agent.watchdog and agent.watchdog.driver == SOFTWARE else ""
        if agent.name in having and module not in ("", "softdog"):
            message = f"{agent.name} is configured for the hardware watchdog {module}, but uses softdog"
            evidence = [f"WATCHDOG_MODULE={module} in /etc/default/pve-ha-manager", f"watchdog0 is {SOFTWARE}"]
            yield HARDWARE_WATCHDOG_UNUSED.finding(agent.name, message, evidence)
