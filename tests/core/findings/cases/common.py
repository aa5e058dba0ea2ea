"""Reports, clusters and faults that the cases of several subjects use."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.storage.ceph import CEPH
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.ha.checks import ha_report
from pvefleet.features.maintenance.reboot_nodes import Reboot
from pvefleet.features.status.check import check_report
from tests.core.findings.cases.case import Fault
from tests.support.in_memory.world import World
from tests.support.plans import facts_for


def check_findings(world: World) -> Sequence[Finding]:
    return check_report(world.facts(GUESTS, HEALTH, CERTIFICATES, TRANSFER_NETWORKS)).findings


def storage_check_findings(world: World) -> Sequence[Finding]:
    return check_report(world.facts(ROOM, CEPH)).findings


def ha_findings(world: World) -> Sequence[Finding]:
    return ha_report(world.ha_facts()).findings


def reboot_findings(world: World) -> Sequence[Finding]:
    """Return the findings of a reboot that is started on the workstation "office"."""
    reboot = Reboot(("pve02",), here="office")
    return tuple(reboot.findings(facts_for(reboot, world)))


def three_nodes() -> World:
    return World(3)


def with_ha_resources() -> World:
    world = World(3)
    world.add("vm:100", "pve01")
    world.add("ct:101", "pve02")
    return world


def with_guests() -> World:
    world = World(3)
    world.vm(100, "pve01", "memory: 64\n", status="running")
    world.ct(101, "pve03", "memory: 64\n", status="running")
    return world


def set_on_pve02(field: str, value: object) -> Fault:
    return lambda world: setattr(world["pve02"], field, value)


def pve02_answers(source: str, text: str, exit_: int = 0, err: str = "") -> Fault:
    return lambda world: world["pve02"].overrides.update({source: (exit_, text, err)})


def open_run(quiet: int, header: str = '{"procedure": "cluster.restart-corosync"}') -> Fault:
    lease = "lease 20261121-032104-0001\t1\tops@desk"
    return pve02_answers("held-run", f"{lease}\nheader {header}\nsaid\nquiet {quiet}\n")


def add_resource(sid: str, node: str, **options: object) -> Fault:
    return lambda world: world.add(sid, node, **options)


def disarm_ha(world: World) -> None:
    world.ha.manager["disarm"] = {"state": "disarmed", "mode": "freeze"}


def add_guest(text: str, node: str = "pve01", *, unread: bool = False) -> Fault:
    def make(world: World) -> None:
        (world.ct if "vzdump" in text else world.vm)(110, node, text)
        if unread:
            world[node].unreachable = UnreachableReason.TIMEOUT

    return make
