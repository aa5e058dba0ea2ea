"""The HA stack of the in-memory cluster: its configuration, and the status of the CRM, the LRMs and the watchdogs."""

from __future__ import annotations

import io
import json
import tarfile
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any

from lab.pve.ha import section
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.pve.ha import HA, HA_HISTORY
from pvefleet.facts.section import Section
from pvefleet.model.ha.state import SAVED_STATES_FILE
from tests.support.in_memory.node import CRM, NOW, Answer, WorldNode


@dataclass
class HaState:
    """The HA files of the cluster; ages are seconds before NOW."""

    resources: str = ""
    groups: str | None = None
    rules: str | None = None
    manager: dict[str, Any] = field(default_factory=dict)
    manager_age: float = 4
    lrm_statuses: dict[str, dict[str, Any]] = field(default_factory=dict)
    lrm_ages: dict[str, float] = field(default_factory=dict)
    commands: str = ""
    commands_age: float = 3
    datacenter: str = ""
    fence: bool = False


class Ha:
    """The part of :class:`World` to which :meth:`add` adds HA resources. The CRM master is on pve01."""

    nodes: dict[str, WorldNode]

    def __init__(self) -> None:
        super().__init__()
        self.ha = HaState()
        self.copies: dict[str, HaState] = {}
        """The HA files of the nodes whose copy differs from the cluster's."""
        self.armed: set[str] = set()
        self.journal: dict[str, str] = {}
        for name in self.nodes:
            self.ha.lrm_statuses[name] = {"mode": "active", "state": "wait_for_agent_lock", "results": {}}

    def add(
        self,
        sid: str,
        node: str,
        *,
        state: str | None = "started",
        wanted: str = "started",
        running: bool = True,
        exists: bool = True,
        on: str = "",
        service: dict[str, Any] | None = None,
        **options: object,
    ) -> None:
        """Add an HA resource.

        Args:
            sid: the service ID, such as ``vm:100``.
            node: the node in the CRM's status.
            state: the state in the CRM's status; None if the CRM does not know the resource.
            wanted: the requested state; empty if the resource is no longer configured.
            running: whether the LRM reports the guest as running.
            exists: whether the guest has a configuration file.
            on: the node that has the configuration file, if it is not *node*.
            service: additional keys for the entry in the CRM's status.
            options: additional options for resources.cfg.
        """
        kind, _, number = sid.partition(":")
        if wanted:
            lines = "".join(f"\t{key} {value}\n" for key, value in {"state": wanted, **options}.items())
            self.ha.resources += f"{kind}: {number}\n{lines}\n"
        if not self.ha.manager:
            online = dict.fromkeys(self.nodes, "online")
            self.ha.manager = {"master_node": "pve01", "node_status": online, "service_status": {}}
            self.armed.add("pve01")
        if state is not None:
            entry = {"node": node, "state": state, "uid": f"uid{number}", **(service or {})}
            if running and state == "started":
                entry["running"] = 1
            self.ha.manager["service_status"][sid] = entry
            if state == "started":
                self.ha.lrm_statuses[node]["state"] = "active"
                self.armed.add(node)
        if exists:
            if not self.place(int(number)):
                (self.vm if kind == "vm" else self.ct)(int(number), on or node)
            guests = self[on or node].vms if kind == "vm" else self[on or node].containers
            guests[int(number)] = "running" if running else "stopped"

    def node_affinity(self, name: str, resources: str, nodes: str, *, strict: bool = False, more: str = "") -> None:
        """Add a node affinity rule."""
        strict_line = "\tstrict 1\n" if strict else ""
        text = f"node-affinity: {name}\n\tnodes {nodes}\n\tresources {resources}\n{strict_line}{more}\n"
        self.ha.rules = (self.ha.rules or "") + text

    def resource_affinity(self, name: str, affinity: str, resources: str, *, more: str = "") -> None:
        """Add a resource affinity rule."""
        text = f"resource-affinity: {name}\n\taffinity {affinity}\n\tresources {resources}\n{more}\n"
        self.ha.rules = (self.ha.rules or "") + text

    def group(self, name: str, nodes: str, *, more: str = "") -> None:
        """Add an HA group."""
        self.ha.groups = (self.ha.groups or "") + f"group: {name}\n\tnodes {nodes}\n{more}\n"

    def maintenance(self, name: str, *, drained: bool = True) -> None:
        """Put a node into maintenance mode, with its LRM already in that mode."""
        self.ha.lrm_statuses[name] |= {"mode": "maintenance", "state": "maintenance"}
        self.ha.manager["node_status"][name] = "maintenance"
        self.ha.manager.setdefault("node_request", {})[name] = {"maintenance": 1}
        if drained:
            self.armed.discard(name)

    def die(self, name: str, *, seconds: float = 60, state: str = "unknown") -> None:
        """Make a node fail *seconds* ago. The CRM reports the node in *state*."""
        self.kill(name)
        self.ha.lrm_ages[name] = seconds
        self.ha.manager["node_status"][name] = state
        self.armed.discard(name)

    def stop_crms(self, *, seconds: float = 300) -> None:
        """Let the CRMs of all nodes have stopped *seconds* ago."""
        self.ha.manager_age = seconds
        for node in self.nodes.values():
            node.units[CRM] = "inactive"

    def ha_options(self, sid: str) -> dict[str, str]:
        """Return the options of an HA resource; empty if it is not configured."""
        resources = section.parse(self.ha.resources).values()
        return next(({"state": "started", **own.options} for own in resources if f"{own.type}:{own.id}" == sid), {})

    def set_ha_options(self, sid: str, **options: str) -> None:
        """Change the options of an HA resource in resources.cfg."""
        resources = section.parse(self.ha.resources)
        resources.setdefault(sid[3:], section.Section(sid[:2], sid[3:], {})).options.update(options)
        self.ha.resources = section.text(resources)

    def is_ha_managed(self, vmid: int) -> bool:
        """Check that qm, pct and the node's autostart leave the guest to HA."""
        ignores_all = self.ha.manager.get("disarm", {}).get("mode") == "ignore"
        return not ignores_all and self.ha_options(self.sid(vmid)).get("state", "ignored") != "ignored"

    def copy(self, name: str) -> HaState:
        """Give a node its own copy of the HA files, which can then differ from the cluster's."""
        return self.copies.setdefault(name, deepcopy(self.ha))

    def ha_facts(self, *sections: Section, here: str = "") -> ClusterFacts:
        """Collect the facts, including HA and its history."""
        return self.facts(HA, HA_HISTORY, *sections, here=here)

    def _ha_files(self, node: WorldNode) -> Answer:
        ha = self.copies.get(node.name, self.ha)
        files: dict[str, tuple[str, float]] = {}
        if ha.resources:
            files["ha/resources.cfg"] = (ha.resources, 3600)
        if ha.groups is not None:
            files["ha/groups.cfg"] = (ha.groups, 3600)
        if ha.rules is not None:
            files["ha/rules.cfg"] = (ha.rules, 3600)
        if ha.manager:
            master = ha.manager.get("master_node", "pve01")
            files["ha/manager_status"] = (json.dumps(ha.manager | self._stamp(master, ha.manager_age)), 0)
        if ha.commands:
            files["ha/crm_commands"] = (ha.commands, ha.commands_age)
        if (saved_states := f"ha/{SAVED_STATES_FILE}") in self.shared.files:
            files[saved_states] = (self.shared.files[saved_states], 0)
        for name, lrm in () if self._is_standalone(node) and not ha.manager else ha.lrm_statuses.items():
            age = ha.lrm_ages.get(name, 3)
            files[f"nodes/{name}/lrm_status"] = (json.dumps(lrm | self._stamp(name, age)), 0)
        return 0, files_answer(files, NOW + node.clock, datacenter=ha.datacenter, fence=ha.fence), ""

    def _stamp(self, name: str, age: float) -> dict[str, int]:
        return {"timestamp": int(round((self.nodes[name].now if name in self.nodes else NOW) - age, 3))}

    def _guest_ha(self, _node: WorldNode) -> Answer:
        return 0, self.ha.resources, ""

    def _ha_watchdog(self, node: WorldNode) -> Answer:
        return 0, f"{'armed' if node.name in self.armed else 'released'}\nSoftware Watchdog\n", ""

    def _ha_journal(self, node: WorldNode) -> Answer:
        text = self.journal.get(node.name, "")
        return (0 if text else 1), text, ""

    def _ha_recoveries(self, node: WorldNode) -> Answer:
        return self._ha_journal(node)


def files_answer(
    files: dict[str, tuple[str, float]], clock: float, *, datacenter: str = "", fence: bool = False
) -> str:
    """Return the facts script's output for *files*, which maps paths below /etc/pve to content and age in seconds."""
    listed = [*files, *(["ha/fence.cfg"] if fence else [])]
    head = f"clock {clock:.9f}\n{datacenter}" + "".join(f"file ./{name}\n" for name in listed)
    packed = io.BytesIO()
    if files:
        with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as tar:
            for name, (text, age) in files.items():
                content = text.encode()
                member = tarfile.TarInfo(f"./{name}")
                member.size, member.mtime = len(content), int(clock - age)
                tar.addfile(member, io.BytesIO(content))
    return f"{head}\n{packed.getvalue().decode()}"
