"""An in-memory cluster for drains and reboots, in which HA migrates its guests and nodes go down and return."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from lab.pve.ha import placement, section
from pvefleet.core.errors import UnreachableReason
from tests.support import failover_stage
from tests.support.ceph_model import Ceph
from tests.support.failover_stage import FailoverStage
from tests.support.failover_world import FailoverWorld
from tests.support.in_memory.state.guests import Place
from tests.support.stage import Stage

CRM_ROUND_SECONDS = 10.0
"""The time between two rounds of the CRM."""
REBOOT_SECONDS = 60.0
"""The time for which a rebooting node is offline."""
HA_SHUTDOWN_TIMEOUT = 60.0
"""Seconds after which HA kills a VM that is shutting down."""
_SHUTDOWN_TIMES_OUT = """\
slow="$STAGE_NODE/../../slow-$2"
if [ "$1 $3 $5" = "shutdown --timeout " ] && [ -e "$slow" ] && [ "$(cat "$slow")" -gt "$4" ]; then
  echo "${0##*/} $*" >>"$STAGE_ASKED"
  echo "VM quit/powerdown failed - got timeout" >&2
  exit 255
fi
"""


class DrainWorld(FailoverWorld):
    """A healthy cluster, by default of three nodes, with a boot counter and a CPU model for each node."""

    def __init__(self, count: int = 3) -> None:
        super().__init__(count)
        self.nodes["pve02"].unreachable, self.nodes["pve02"].corosync = None, "running"
        self.ha.lrm_ages.clear()
        for node in self.nodes.values():
            node.boot_number, node.cpu_model = 1, "Xeon 1"


@dataclass
class DrainStage(FailoverStage):
    """An in-memory cluster for a :class:`DrainWorld`.

    Attributes:
        dead: the nodes without power; initially none.
        held: the HA resources for which HA finds no other node.
        stays_down: the nodes that do not return from a reboot.
        running_at_shutdown: the guests that were still running when their node went down, as (node, VMID).
        shutdown_seconds: how long guests need to shut down; see :meth:`shuts_down_in`.
        killed: the guests that were stopped by force.
        ha_migration_seconds: how long HA shows a guest as migrating before the guest arrives.
    """

    dead: set[str] = field(default_factory=set)
    held: set[str] = field(default_factory=set)
    stays_down: set[str] = field(default_factory=set)
    running_at_shutdown: list[tuple[str, int]] = field(default_factory=list)
    shutdown_seconds: dict[int, int] = field(default_factory=dict)
    killed: list[int] = field(default_factory=list)
    ha_migration_seconds: float = 0.0

    def __post_init__(self) -> None:
        """Write the shims for reboots, Ceph and slow guest shutdowns."""
        FailoverStage.__post_init__(self)
        self.proofs = ()
        for name in ("systemd-run", "ceph"):
            shim = self.root / "shims" / name
            shim.write_text(f'#!/bin/sh\necho "{name} $*" >>"$STAGE_ASKED"\n')
            shim.chmod(0o755)
        for name in ("qm", "pct"):
            shim = self.root / "shims" / name
            shim.write_text(shim.read_text().replace("\n", f"\n{_SHUTDOWN_TIMES_OUT}", 1))

    def shuts_down_in(self, vmid: int, seconds: int) -> None:
        """Make a guest slow to shut down. A shorter timeout fails, or kills the guest if force is used."""
        self.shutdown_seconds[vmid] = seconds
        (self.root / f"slow-{vmid}").write_text(f"{seconds}\n")

    def statuses(self, vmid: int) -> dict[int, str]:
        """Return the VMs or the containers of the node that owns the guest, whichever include the guest."""
        node, kind = next((node, kind) for node, kind, number in self.cluster.shared.confs if number == vmid)
        return self.world[node].vms if kind == "qemu" else self.world[node].containers

    def shut_down(self, vmid: int, timeout: float, *, force: bool) -> float:
        """Begin a guest's shutdown, and return the seconds until the guest is off."""
        seconds: float = self.shutdown_seconds.get(vmid, 0) if self.statuses(vmid)[vmid] == "running" else 0
        if force and seconds > timeout:
            self.killed.append(vmid)
            seconds = timeout
        if seconds:
            self.call_later(seconds, lambda: self.statuses(vmid).update({vmid: "stopped"}))
        else:
            self.statuses(vmid)[vmid] = "stopped"
        return seconds

    def can_start(self, vmid: int) -> bool:
        """Return False for a guest that was passed to :meth:`fails`."""
        failing = self.root / "fails"
        return not failing.exists() or str(vmid) not in failing.read_text().split()

    def ha_options(self, sid: str) -> dict[str, str]:
        """Return the options of an HA resource; empty if it is not configured."""
        resources = section.parse(self.cluster.ha.resources).values()
        return next(
            ({"state": "started", **entry.options} for entry in resources if f"{entry.type}:{entry.id}" == sid), {}
        )

    def is_managed(self, sid: str) -> bool:
        """Return whether qm, pct and the node's autostart leave the guest to HA."""
        ignores_all = self.manager.get("disarm", {}).get("mode") == "ignore"
        return not ignores_all and self.ha_options(sid).get("state", "ignored") != "ignored"

    def _fails_back(self, sid: str) -> bool:
        options = self.ha_options(sid)
        group = section.parse(self.cluster.ha.groups or "").get(options.get("group", ""))
        return options.get("failback") != "0" and not (group and group.options.get("nofailback") == "1")

    def apply_ha_state(self, sid: str, timeout: float = HA_SHUTDOWN_TIMEOUT) -> None:
        """Let HA bring a guest into its requested state. HA kills a VM after the timeout, but never a container."""
        vmid, services = int(sid[3:]), self.manager["service_status"]
        requested = self.ha_options(sid).get("state", "ignored")
        if requested == "ignored":
            services.pop(sid, None)
            return
        service: Any = services.setdefault(sid, {"node": self.owners[vmid], "uid": f"uid{vmid}"})
        if requested == "started":
            runs = self.statuses(vmid)[vmid] == "running" or self.can_start(vmid)
            service |= {"state": "started" if runs else "error", "running": int(runs)}
            self.statuses(vmid)[vmid] = "running" if runs else "stopped"
            return
        seconds = self.shut_down(vmid, timeout, force=sid.startswith("vm:"))
        service |= {"state": "request_stop" if seconds else "stopped", "running": 0}
        if seconds:
            self.call_later(
                min(seconds, timeout), partial(service.update, state="error" if seconds > timeout else "stopped")
            )

    @property
    def manager(self) -> dict[str, dict[str, object]]:
        """The content of the CRM's manager_status file."""
        return self.cluster.ha.manager

    def place(self, vmid: int, source: str, target: str) -> None:
        """Move a guest and its volumes to *target*. The guest keeps its status."""
        kind = next(kind for node, kind, number in self.cluster.shared.confs if number == vmid)
        target_volumes, volumes = (
            self.cluster.pools.volumes.setdefault(target, {}),
            self.cluster.pools.volumes.get(source, {}),
        )
        for name in [name for name in volumes if f"-{vmid}-disk-" in name and name not in target_volumes]:
            target_volumes[name] = volumes.pop(name)
        if kind == "qemu":
            self.migrated(vmid, source, target)
            return
        self.move_config(kind, vmid, source, target)
        self.world[target].containers[vmid] = self.world[source].containers.pop(vmid)

    def _read_files(self, before: dict[Place, str]) -> None:
        """Read the files, and remove the containers that the base class has recorded as VMs."""
        FailoverStage._read_files(self, before)
        for node in self.world.nodes.values():
            for vmid in node.containers:
                node.vms.pop(vmid, None)

    def apply_maintenance(self, node: str, *, begins: bool) -> None:
        """Apply a maintenance request, or its end, in a CRM round. The guests move in the next round."""
        ha, requests = self.cluster.ha, self.manager.setdefault("node_request", {})
        if begins:
            requests[node] = {"maintenance": 1}
        else:
            requests.pop(node, None)
            if self.world[node].unreachable:
                # No guest fails back to a node that is powered off.
                return
        ha.lrm_statuses[node] |= {"mode": "maintenance" if begins else "active"}
        self.manager.setdefault("node_status", dict.fromkeys(self.world.nodes, "online"))
        self.manager["node_status"][node] = "maintenance" if begins else "online"
        self.manager.setdefault("service_status", {})
        self.call_later(CRM_ROUND_SECONDS, partial(self._evacuate if begins else self._fail_back, node))

    def _evacuate(self, node: str) -> None:
        targets = [name for name, state in self.manager["node_status"].items() if state == "online"]
        for number, (sid, service) in enumerate(self._services()):
            if service["node"] == node and service["state"] == "started" and sid not in self.held and targets:
                self._start_ha_migration(sid, service, targets[number % len(targets)], home=node)
        if not any(service["node"] == node and service["state"] == "started" for _, service in self._services()):
            self.cluster.armed.discard(node)

    def _fail_back(self, node: str) -> None:
        for sid, service in self._services():
            if service.get("maintenance_node") == node and service["state"] == "started" and self._fails_back(sid):
                self._start_ha_migration(sid, service, node)

    def enforce_negative_affinity(self) -> None:
        """Move the first of two guests that violate an enabled negative affinity rule, if a node is free."""
        rivals = placement.from_rules(section.parse(self.cluster.ha.rules or "")).negative_peers
        services = dict(self._services())
        online = {name for name, state in self.manager["node_status"].items() if state == "online"}
        for sid, service in services.items():
            taken = {services[rival]["node"] for rival in rivals(sid) if rival in services}
            if service["node"] in taken and (free := sorted(online - taken)):
                self._start_ha_migration(sid, service, free[0])

    def _services(self) -> list[tuple[str, dict[str, object]]]:
        return sorted(self.manager["service_status"].items())  # type: ignore[arg-type]

    def migrate_by_ha(self, sid: str, target: str) -> None:
        """Make HA migrate a guest on its own initiative."""
        self._start_ha_migration(sid, self.manager["service_status"][sid], target)  # type: ignore[index]

    def _start_ha_migration(self, sid: str, service: dict[str, object], target: str, *, home: str = "") -> None:
        service.pop("maintenance_node", None)
        service |= {"maintenance_node": home} if home else {}
        self.cluster.armed.add(target)
        if self.ha_migration_seconds:
            service |= {"state": "migrate", "target": target}
            self.call_later(self.ha_migration_seconds, partial(self._arrive, sid, service, target))
        else:
            self._arrive(sid, service, target)

    def _arrive(self, sid: str, service: dict[str, object], target: str) -> None:
        """Finish an HA migration.

        A container restarts on its new node. If that fails, HA forgets the maintenance node and ends in ``error``.
        """
        vmid = int(sid[3:])
        self.place(vmid, str(service["node"]), target)
        service["node"] = target
        if service.pop("target", None):
            service["state"] = "started"
        if sid.startswith("ct:") and not self.can_start(vmid):
            self.statuses(vmid)[vmid] = "stopped"
            service.pop("maintenance_node", None)
            service |= {"state": "error", "running": 0, "failed_nodes": [target]}

    def shut_down_node(self, node: str, *, again: bool) -> None:
        """Shut down a node. With *again*, the node reboots, unless it is in ``stays_down``."""
        world_node = self.world[node]
        for guests in (world_node.vms, world_node.containers):
            self.running_at_shutdown += [(node, vmid) for vmid, status in guests.items() if status == "running"]
            guests.update(dict.fromkeys(guests, "stopped"))
        world_node.unreachable, world_node.corosync = UnreachableReason.TIMEOUT, "stopped"
        self.world.ring += 4
        if again and node not in self.stays_down:
            self.call_later(REBOOT_SECONDS, partial(self.boot_node, node))
        if not again:
            # The script that powers off the node removes its lease first.
            (self.root / "nodes" / node / "pvefleet" / "lease").unlink()

    def boot_node(self, node: str) -> None:
        """Bring a node back online with a new boot ID."""
        world_node = self.world[node]
        world_node.unreachable, world_node.corosync = None, "running"
        assert isinstance(self.world, DrainWorld)
        self.world[node].boot_number += 1
        self.world.ring += 4


def apply_drain_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply the effect of a native command to the cluster model."""
    assert isinstance(stage, DrainStage)
    if argv[:3] == ["ha-manager", "crm-command", "node-maintenance"]:
        stage.call_later(CRM_ROUND_SECONDS, partial(stage.apply_maintenance, argv[4], begins=argv[3] == "enable"))
    elif argv[:3] == ["ha-manager", "rules", "set"]:
        stage.cluster.ha.rules = _with_options(stage.cluster.ha.rules or "", argv[4], argv[5:])
        stage.call_later(CRM_ROUND_SECONDS, stage.enforce_negative_affinity)
    elif argv[:2] == ["ha-manager", "groupset"]:
        stage.cluster.ha.groups = _with_options(stage.cluster.ha.groups or "", argv[2], argv[3:])
    elif argv[0] == "ha-manager":
        stage.cluster.apply_ha_manager(argv)
        stage.call_later(CRM_ROUND_SECONDS, partial(stage.apply_ha_state, argv[2]))
    elif argv[0] == "ceph":
        stage.cluster.run_ceph(name, argv[1:])  # type: ignore[attr-defined]
    elif argv[0] == "systemd-run":
        stage.call_later(3.0, partial(stage.shut_down_node, name, again=argv[-1] == "reboot"))
    elif argv[0] in ("qm", "pct") and argv[1] == "shutdown":
        _shutdown(stage, argv)
    elif argv[0] in ("qm", "pct") and argv[1] == "start":
        guests = stage.world[name].vms if argv[0] == "qm" else stage.world[name].containers
        guests[int(argv[2])] = "running"
    elif argv[0] in ("qm", "pct") and argv[1] == "set":
        path = stage.pve / "nodes" / name / ("qemu-server" if argv[0] == "qm" else "lxc") / f"{argv[2]}.conf"
        key = argv[3].removeprefix("--")
        path.write_text(re.sub(rf"^{key}: .*$", f"{key}: {argv[4]}", path.read_text(), flags=re.MULTILINE))
    else:
        failover_stage.apply_failover_command(stage, name, argv)


def _with_options(text: str, name: str, arguments: list[str]) -> str:
    """Return rules.cfg or groups.cfg after ``ha-manager`` has changed one section."""
    sections = section.parse(text)
    options = sections[name].options
    for argument in arguments:
        if argument.startswith("--") and "=" in argument:
            key, _, value = argument[2:].partition("=")
            options[key] = value
        elif argument != "--delete":
            for key in argument.split(","):
                options.pop(key, None)
    return "".join(
        f"{entry.type}: {entry.id}\n" + "".join(f"\t{key} {value}\n" for key, value in entry.options.items()) + "\n"
        for entry in sections.values()
    )


def _shutdown(stage: DrainStage, argv: list[str]) -> None:
    """For a managed guest, qm and pct pass the timeout on to HA, which uses force."""
    sid = f"{'vm' if argv[0] == 'qm' else 'ct'}:{argv[2]}"
    timeout = float(argv[argv.index("--timeout") + 1]) if "--timeout" in argv else HA_SHUTDOWN_TIMEOUT
    if stage.is_managed(sid):
        stage.cluster.apply_ha_manager(["ha-manager", "set", sid, "--state", "stopped"])
        stage.call_later(CRM_ROUND_SECONDS, partial(stage.apply_ha_state, sid, timeout))
    else:
        stage.shut_down(int(argv[2]), timeout, force="--forceStop" in argv)


SHARED_DISK_CONF = "memory: 512\nscsi0: nas:{0}/vm-{0}-disk-0.qcow2,size=4G\n"


def make_drain_world(count: int = 3) -> DrainWorld:
    """Return a cluster model with guests on shared storage.

    pve02 runs VM 100, CT 102 and the HA resource VM 103, and has the stopped VM 101. pve01 runs VM 110.
    """
    world = DrainWorld(count)
    for vmid, status in ((100, "running"), (101, "stopped"), (103, "running")):
        world.vm(vmid, "pve02", SHARED_DISK_CONF.format(vmid), status=status)
    world.ct(102, "pve02", "memory: 512\nrootfs: nas:102/vm-102-disk-0.raw,size=4G\n", status="running")
    world.vm(110, "pve01", SHARED_DISK_CONF.format(110), status="running")
    world.add("vm:103", "pve02")
    return with_storages(world)


def with_storages(world: DrainWorld) -> DrainWorld:
    """Make two local storages and a shared storage active on every node."""
    for node in world.nodes.values():
        rows = "local dir active 9 1 8 1%\nlocal-zfs zfspool active 9 1 8 1%\nnas nfs active 9 1 8 1%\n"
        node.overrides["room-storages"] = (0, f"Name Type Status Total Used Available %\n{rows}", "")
    return world


def make_drain_stage(directory: Path) -> DrainStage:
    """Return an in-memory cluster with the guests of :func:`make_drain_world`."""
    return DrainStage(directory, make_drain_world(), apply_drain_command)


def make_ceph_world(count: int = 3) -> DrainWorld:
    """Return :func:`make_drain_world` with two OSDs on every node, and a monitor on the first three nodes."""
    world = make_drain_world(count)
    names = list(world.nodes)
    world.ceph = Ceph(names[:3], {str(number): names[number // 2] for number in range(2 * count)})
    return world


def make_ceph_stage(directory: Path) -> DrainStage:
    """Return an in-memory cluster for :func:`make_ceph_world`."""
    return DrainStage(directory, make_ceph_world(), apply_drain_command)
