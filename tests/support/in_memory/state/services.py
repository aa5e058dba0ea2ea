"""The systemd units of the in-memory cluster."""

from __future__ import annotations

from pvefleet.core.errors import UnreachableReason
from pvefleet.facts.host.services import UNITS
from tests.support.in_memory.node import (
    COROSYNC,
    PMXCFS,
    QDEVICE,
    SERVICES,
    SSH,
    STARTALL,
    Answer,
    WorldNode,
)


class Services:
    """The part of :class:`World` that systemd reports."""

    nodes: dict[str, WorldNode]

    def unit_state(self, name: str, unit: str) -> str:
        """Return what ``systemctl is-active`` prints."""
        node = self.nodes[name]
        if unit in node.units:
            return node.units[unit]
        is_active = {
            SSH: node.unreachable is not UnreachableReason.REFUSED,
            COROSYNC: node.corosync in ("running", "frozen"),
            PMXCFS: node.pmxcfs != "stopped",
            QDEVICE: self.device is not None and self.device.states.get(name) != "stopped",
        }.get(unit, unit in SERVICES)
        return "active" if is_active else "failed" if node.unit_exits.get(unit, (0, ""))[1] else "inactive"

    def is_active(self, name: str, unit: str) -> bool:
        """Check that a unit has a process on a node that has power."""
        return self.nodes[name].is_powered and self.unit_state(name, unit) in ("active", "deactivating")

    def _unit_states(self, node: WorldNode) -> Answer:
        blocks = []
        for unit in UNITS:
            # The firewall is not modeled.
            state = self.unit_state(node.name, unit) if unit in SERVICES else node.units.get(unit, "active")
            restarts, active_since = node.unit_restarts.get(unit, (0, 10.0))
            blocks.append(
                f"NRestarts={restarts}\nId={unit}.service\nActiveState={state}\n"
                f"UnitFileState={'disabled' if unit in node.disabled_units else 'enabled'}\n"
                f"ActiveEnterTimestampMonotonic={active_since * 1e6:.0f}\n"
                f"Job={74 if unit in node.queued_units or state == 'activating' else ''}\n"
            )
        return 0, "\n".join(blocks), ""

    def queue(self, name: str, *units: str) -> None:
        """Let *units* wait for their start, as they do behind pveproxy on a node that has booted without quorum."""
        self.nodes[name].units |= dict.fromkeys(units, "inactive")
        self.nodes[name].queued_units.update(units)

    def _loop_journals(self, node: WorldNode) -> Answer:
        text = ""
        for unit in node.unit_restarts:
            start = f"systemd[1]: Starting {unit}.service..."
            failure = f"systemd[1]: {unit}.service: Failed with result 'exit-code'."
            lines = (start, f"{unit}[900]: {node.start_errors.get(unit, 'exiting')}", failure) * 3 + (start,)
            text += f"unit {unit}\n" + "".join(f"{node.now:.6f} {node.name} {line}\n" for line in lines)
        return 0, text, ""

    def _unit_journals(self, node: WorldNode) -> Answer:
        text = ""
        for unit, (at, error) in sorted(node.unit_exits.items()):
            if unit in (SSH, STARTALL, *node.disabled_units):
                continue
            lines = [f"systemd[1]: Stopping {unit}.service...", f"systemd[1]: Stopped {unit}.service."]
            if error:
                failure = f"systemd[1]: {unit}.service: Failed with result 'exit-code'."
                lines = [f"systemd[1]: Starting {unit}.service...", f"{unit}[900]: {error}", failure]
            text += f"unit {unit}\n" + "".join(f"{at:.6f} {node.name} {line}\n" for line in lines)
        return 0, text, ""

    def _ssh_journal(self, _node: WorldNode) -> Answer:
        return 0, "", ""
