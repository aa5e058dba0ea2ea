"""Detection of a hardware watchdog that is configured but not in use."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.cluster.ha_model import HaModel
from pvefleet.core.finding import Finding
from pvefleet.findings.ha import HARDWARE_WATCHDOG_UNUSED

SOFTDOG_NAME = "Software Watchdog"
"""The kernel's name for softdog."""


def watchdog_findings(ha: HaModel) -> Iterator[Finding]:
    """Yield a finding for each node with HA resources that uses softdog although another module is configured."""
    nodes_with_resources = {service.node for service in ha.services.values()}
    for lrm in ha.lrms:
        module = lrm.watchdog.module if lrm.watchdog and lrm.watchdog.driver == SOFTDOG_NAME else ""
        if lrm.name in nodes_with_resources and module not in ("", "softdog"):
            message = f"{lrm.name} is configured for the hardware watchdog {module}, but uses softdog"
            evidence = [f"WATCHDOG_MODULE={module} in /etc/default/pve-ha-manager", f"watchdog0 is {SOFTDOG_NAME}"]
            yield HARDWARE_WATCHDOG_UNUSED.finding(lrm.name, message, evidence)
