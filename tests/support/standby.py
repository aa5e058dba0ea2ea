"""Models of two clusters: prod, and its standby dr. Commands go through the real tasks, and act on dr without -H."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from fabfile import ns
from pvefleet.cli.consent import parse_accepts
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.fleet_builder import Selection, fleet_for_task
from pvefleet.cli.other_clusters import OtherClusters
from pvefleet.core.bmc import Power, PowerReading
from pvefleet.core.evidence import WORKSTATION, OperatorStatement, ProbeMethod, ProbeResult, ProbeSign
from pvefleet.core.inventory import Standby
from pvefleet.core.program import PROGRAM
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport
from pvefleet.facts.backup.takeovers import Takeover
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import OtherCluster, Reads
from pvefleet.model.evidence.probe_types import Observations, ProbeRound
from tests.support import pasting
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Process
from tests.support.in_memory.state.backups import HOUR, vm_config
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.restore_stage import KEY

STANDBY_OF_PROD = Standby("prod", "nas", bridges=(("vmbr1", "vmbr0"),))
PROD_IS_OFF = "--off @prod=fire"


def vm_config_with_identity(vmid: int, more: str = "", *, bridge: str = "vmbr1", uuid: str = "") -> str:
    """Return the configuration of a VM with a UUID and a network device, without its name."""
    uuid = uuid or f"00000000-0000-0000-0000-{vmid:012d}"
    device = f"virtio=BC:24:11:00:{uuid[:2]}:{vmid % 100:02d},bridge={bridge}"
    return vm_config(vmid, f"net0: {device}\nsmbios1: uuid={uuid}\n{more}")


CONFIGS = {
    100: "name: web\n" + vm_config_with_identity(100, "onboot: 1\nstartup: order=2\n"),
    101: "name: db\n" + vm_config_with_identity(101, "startup: order=1\n"),
    102: (
        "hostname: dns\nmemory: 512\nnet0: name=eth0,bridge=vmbr1,hwaddr=BC:24:11:00:01:02\nonboot: 1\n"
        "rootfs: local-zfs:subvol-102-disk-0,size=4G\n"
    ),
}
"""The guests of prod, which start in the order 101, 100, 102. Only HA starts VM 101."""
OTHER_UUID = "99999999-0000-0000-0000-000000000000"


class SiteWorld(World):
    """One of the two clusters.

    Attributes:
        other: the other cluster; None if hosts.toml does not list it.
        standby: this cluster's standby tables.
        pinging: the nodes that answer a ping from the other site, although no login works.
        bmc: what the BMC of each node reports.
        statements: what the operator of the current run has stated about the other cluster's nodes.
    """

    def __init__(self, name: str, bridge: str) -> None:
        super().__init__(name=name, storages=ALL_STORAGES)
        for node in self.nodes.values():
            node.boot_number, node.cpu_model = 1, "Xeon 1"
        self.bridge, self.key = bridge, name.encode().hex().ljust(64, "0")
        self.read_other_clusters = _read_other_clusters
        self.other: Any = None
        self.standby: tuple[Standby, ...] = ()
        self.pinging: set[str] = set()
        self.bmc: dict[str, Power] = {}
        self.statements: Mapping[str, OperatorStatement] = {}

    def add_guest(self, vmid: int, text: str, *, node: str = "pve01", status: str = "running") -> None:
        """Add a VM or container with one volume."""
        is_container = "rootfs:" in text
        (self.ct if is_container else self.vm)(vmid, node, text, status=status, name="")
        self.pools.volume(node, f"{'subvol' if is_container else 'vm'}-{vmid}-disk-0")

    def config_text(self, vmid: int) -> str:
        """Return a guest's configuration."""
        return next(text for place, text in self.shared.confs.items() if place[2] == vmid)

    def edit(self, vmid: int, pattern: str, replacement: str) -> None:
        """Change a guest's configuration."""
        place = next(place for place in self.shared.confs if place[2] == vmid)
        self.shared.confs[place] = re.sub(pattern, replacement, self.shared.confs[place])

    @property
    def running(self) -> set[int]:
        """The VMIDs of the running guests."""
        guests = (guest for node in self.nodes.values() for guest in (node.vms | node.containers).items())
        return {vmid for vmid, status in guests if status == "running"}

    def set_status(self, status: str, *vmids: int) -> None:
        """Start or stop guests without pvefleet."""
        for node, kind, vmid in self.shared.confs:
            if vmid in vmids:
                (self[node].vms if kind == "qemu" else self[node].containers)[vmid] = status

    def answer_all(self, source: str, text: str, status: int = 0) -> None:
        """Set the output of a source on every node."""
        self.override(source, (status, text, ""))

    @property
    def holds(self) -> dict[int, Any]:
        """The record of each held guest."""
        record = json.loads(self.answer("pve01", "held-guests")[1] or '{"guests": {}}')
        return {int(vmid): guest for vmid, guest in record["guests"].items()}

    def hold(self, *vmids: int, site: str, age: int = 2 * HOUR, from_backup: bool = False) -> None:
        """Stop guests, and record their hold for *site* without running the hold program."""
        holds = self.holds
        for vmid in vmids:
            onboot, is_managed = "onboot: 1" in self.config_text(vmid), f"vm: {vmid}\n" in self.ha.resources
            settings = {"onboot": onboot, "ha_state": "started" * is_managed, "replication_jobs": [], "backup_jobs": {}}
            holds[vmid] = {"by": "guest.shutdown" if site else "node.restore", "since": 1, "complete": True} | settings
            if site:
                holds[vmid]["site"] = {"name": site, "data_time": int(NOW) - age, "from_backup": from_backup}
            self.edit(vmid, "onboot: 1", "onboot: 0")
            self.ha.resources = self.ha.resources.replace(f"{vmid}\n\tstate started", f"{vmid}\n\tstate ignored")
            self.ha.manager.get("service_status", {}).pop(f"vm:{vmid}", None)
        self.set_status("stopped", *vmids)
        self.shared.files["pvefleet-held-guests.json"] = json.dumps({"format": 1, "guests": holds, "disabled_jobs": []})

    def take_over(self, source_vmid: int, vmid: int = 0) -> None:
        """Add a running guest of prod, as a finished takeover leaves it."""
        vmid, text = vmid or source_vmid, CONFIGS[source_vmid].replace("vmbr1", "vmbr0")
        self.add_guest(vmid, text.replace(f"-{source_vmid}-disk", f"-{vmid}-disk"))
        uuid, name = re.search(r"uuid=\S+", text), text.split()[1]
        identity = (uuid[0] if uuid else "mac=bc:24:11:00:01:02",)
        record = Takeover(vmid, "prod", source_vmid, identity, "nas:backup/gone", int(NOW) - HOUR, KEY, name)
        self.shared.files[f"pvefleet-takeovers/{vmid}.json"] = f"{record.text}\n"

    def lose(self, *names: str, bmc: Power | None = None) -> None:
        """Make the nodes in *names*, or all nodes, unreachable. Their BMCs report the power state *bmc*."""
        for name in names or self.nodes:
            self.kill(name)
            self.bmc |= {name: bmc} if bmc else {}

    def power_on_node(self) -> None:
        """Let all nodes respond again."""
        self.bmc = {}
        for node in self.nodes.values():
            node.unreachable, node.corosync = None, "running"

    def observations(self, name: str) -> Observations:
        """Return what the probes from the other site find out about a node."""
        sign = ProbeSign.ALIVE if name in self.pinging else ProbeSign.SILENT
        probe = ProbeResult(WORKSTATION, ProbeMethod.PING, "192.0.2.1", sign, sign.value)
        readings = [PowerReading(at, power, power.value) for at in (0.0, 60.0) if (power := self.bmc.get(name))]
        return Observations({WORKSTATION: ProbeRound((probe,))}, power=tuple(readings))


def _read_other_clusters(world: SiteWorld, facts: ClusterFacts, reads: Reads) -> ClusterFacts:
    if not any(isinstance(item, OtherCluster) for item in reads):
        return facts
    with pasting.in_memory_fleet(world) as base:
        fleet = fleet_for_task(base, ns["cluster.status"], Selection())
        return OtherClusters(fleet, world.statements).add_to(facts, reads)


def two_clusters() -> SiteWorld:
    """Return the empty standby, which has a one-hour-old backup of each guest that prod is running."""
    standby, prod = SiteWorld("dr", "vmbr0"), SiteWorld("prod", "vmbr1")
    standby.other, standby.standby, prod.other = prod, (STANDBY_OF_PROD,), standby
    prod.add("vm:101", "pve01")
    for vmid, text in CONFIGS.items():
        prod.add_guest(vmid, text)
        standby.backup(vmid, text)
    return standby


def site_lost() -> SiteWorld:
    """Return the standby after prod has lost power, which its BMCs confirm."""
    standby = two_clusters()
    standby.other.lose(bmc=Power.OFF)
    return standby


def restored_without_start() -> SiteWorld:
    """Return the standby of a running prod, after ``guest.restore 100 --from prod --start none``."""
    standby = two_clusters()
    standby.take_over(100)
    standby.hold(100, site="prod", age=HOUR, from_backup=True)
    return standby


def command_report(world: SiteWorld, arguments: str) -> Any:
    """Return the plan or report of a command."""
    return pasting.run_pasted_command(world, f"{PROGRAM} {arguments}")


def problem_codes(report: Any) -> set[str]:
    """Return the codes of a report's warnings and errors."""
    return {finding.code for finding in report.findings if "-I-" not in finding.code}


def with_other_cluster(fleet: Fleet, world: SiteWorld) -> Fleet:
    """Return *fleet* with the cluster name of *world*, and with the hosts.toml that lists both clusters."""
    with pasting.task_result(world, f"{PROGRAM} guest.list") as (listed, _, _):
        other = listed.other_cluster(world.other.name)
    return replace(fleet, cluster=world.name, inventory=listed.inventory, _open_cluster=lambda _name: other)


def procedure_of(world: SiteWorld, arguments: str) -> Any:
    """Return the procedure that a command builds."""
    with pasting.task_result(world, f"{PROGRAM} {arguments}") as (_, procedure, _):
        return procedure


def run_standby_command(process: Process, arguments: str) -> RunReport:
    """Run a pvefleet command that changes the in-memory cluster of *process*."""
    world, number = process.stage.world, int(process.nonce(), 16)
    assert isinstance(world, SiteWorld)
    with pasting.task_result(world, f"{PROGRAM} {arguments}") as (_, procedure, accept):
        # The key is the time of the command. The workstation's clock is fixed, so make the key unique.
        procedure = replace(procedure, key=f"{int(KEY) + number}") if hasattr(procedure, "key") else procedure
    world.statements, context = procedure.special_hosts.statements, process.run_context()
    planned = planning.plan(procedure, facts_for(procedure, context, parse_accepts(accept)), parse_accepts(accept))
    assert planned.report.refusals == (), planned.report.reasons
    return runs.start(planned, context, f"20261121-032104-{number:04d}", confirmed=planned.report.confirmation)
