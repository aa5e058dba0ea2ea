"""Cases for the findings about high availability."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.finding import Finding
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.status.check import check_report
from tests.core.findings.cases.case import Case, Fault
from tests.core.findings.cases.common import (
    add_resource,
    disarm_ha,
    ha_findings,
    pve02_answers,
    set_on_pve02,
    with_ha_resources,
)
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.replication import HOUR
from tests.support.in_memory.world import World, make_storage_world
from tests.support.pasting import paste


def ha_guest_check_findings(world: World) -> Sequence[Finding]:
    sections = (GUESTS, GUEST_CONFIGS, HA, REPLICATION, ROOM)
    return check_report(world.facts(*sections)).findings


def what_if_findings(world: World) -> Sequence[Finding]:
    """Return the findings of a simulated loss of pve02."""
    sections = (HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, ROOM)
    return simulate_scenario(world.facts(*sections), Scenario(lost=("pve02",))).findings


def with_running_ha_vm() -> World:
    world = make_storage_world(3)
    world.vm(100, "pve02", "memory: 512\n", status="running")
    world.add("vm:100", "pve02")
    return world


def lrm_status(name: str, **values: str) -> Fault:
    return lambda world: world.ha.lrm_statuses[name].update(values)


def stale_lrm(name: str, seconds: float) -> Fault:
    return lambda world: world.ha.lrm_ages.update({name: seconds})


def node_affinity_rule(resources: str, nodes: str, **options: object) -> Fault:
    return lambda world: world.node_affinity("rule", resources, nodes, **options)


def fencing(seconds: float) -> Fault:
    def die(world: World) -> None:
        world.ha.manager["service_status"]["ct:101"] |= {"state": "fence"}
        world.die("pve02", seconds=seconds, state="fence")

    return die


def long_migration(world: World) -> None:
    world.add("vm:200", "pve01", state="migrate", service={"target": "pve02"})
    upid = f"UPID:pve01:00000D2C:0003C0F2:{int(NOW) - HOUR:08X}:qmigrate:200:root@pam: 0\n"
    world["pve01"].overrides["ha-tasks"] = (0, upid, "")


def no_eligible_node(world: World) -> None:
    world.node_affinity("rule", "vm:100", "pve03", strict=True)
    world.add("vm:300", "pve03")
    world.maintenance("pve03", drained=False)


def groups_and_rules(world: World) -> None:
    world.group("g", "pve01")
    world.node_affinity("rule", "ct:101", "pve02")


def rules_with_old_node(world: World) -> None:
    world["pve03"].version = "8.4.1"
    world.node_affinity("rule", "vm:100", "pve01")


def queued_crm_command(world: World) -> None:
    world.ha.commands, world.ha.commands_age = "migrate vm:100 pve02\n", 40


def diverged_ha_config(world: World) -> None:
    world.copy("pve03").resources += "vm: 999\n\tstate started\n"


CASES = (
    Case("HAV-E-0001", ha_findings, with_ha_resources, lambda world: setattr(world.ha, "manager_age", 45)),
    Case("HAV-E-0002", ha_findings, with_ha_resources, stale_lrm("pve02", 45)),
    Case("HAV-E-0003", ha_findings, with_ha_resources, add_resource("vm:200", "pve01", state="error")),
    Case("HAV-E-0004", ha_findings, with_ha_resources, add_resource("vm:200", "pve01", state="recovery")),
    Case("HAV-E-0005", ha_findings, with_ha_resources, fencing(300)),
    Case("HAV-E-0006", ha_findings, with_ha_resources, set_on_pve02("partition", 1)),
    Case("HAV-E-0007", ha_findings, with_ha_resources, lrm_status("pve02", state="lost_agent_lock")),
    Case("HAV-W-0008", ha_findings, with_ha_resources, disarm_ha),
    Case("HAV-W-0009", ha_findings, with_ha_resources, lambda world: world.maintenance("pve03")),
    Case("HAV-W-0010", ha_findings, with_ha_resources, lrm_status("pve02", mode="restart")),
    Case("HAV-W-0011", ha_findings, with_ha_resources, add_resource("vm:200", "pve01", state="freeze")),
    Case("HAV-W-0012", ha_findings, with_ha_resources, fencing(70)),
    Case("HAV-W-0013", ha_findings, with_ha_resources, long_migration),
    Case("HAV-W-0014", ha_findings, with_ha_resources, add_resource("vm:200", "pve01", exists=False)),
    Case("HAV-W-0015", ha_findings, with_ha_resources, add_resource("vm:200", "pve01", on="pve03")),
    Case("HAV-W-0016", ha_findings, with_ha_resources, node_affinity_rule("vm:100", "pve03", strict=True)),
    Case("HAV-W-0017", ha_findings, with_ha_resources, node_affinity_rule("vm:100", "pve01,pve09")),
    Case("HAV-W-0018", ha_findings, with_ha_resources, node_affinity_rule("vm:100,vm:555", "pve01")),
    Case(
        "HAV-W-0019",
        ha_findings,
        with_ha_resources,
        lambda world: world.resource_affinity("rule", "positive", "vm:100"),
    ),
    Case("HAV-W-0020", ha_findings, with_ha_resources, no_eligible_node),
    Case("HAV-W-0021", ha_findings, with_ha_resources, groups_and_rules),
    Case("HAV-W-0022", ha_findings, with_ha_resources, lambda world: world.group("g", "pve01")),
    Case("HAV-W-0023", ha_findings, with_ha_resources, rules_with_old_node),
    Case("HAV-W-0024", ha_findings, with_ha_resources, add_resource("vm:200", "pve01", group="gone")),
    Case("HAV-W-0025", ha_findings, with_ha_resources, queued_crm_command),
    Case("HAV-W-0026", ha_findings, with_ha_resources, stale_lrm("pve02", -10)),
    Case(
        "HAV-W-0027",
        ha_findings,
        with_ha_resources,
        lambda world: world["pve02"].units.update({"watchdog-mux": "inactive"}),
    ),
    Case("HAV-W-0028", ha_findings, with_ha_resources, lambda world: world.armed.discard("pve02")),
    Case("HAV-W-0029", ha_findings, with_ha_resources, diverged_ha_config),
    Case("HAV-W-0030", ha_findings, with_ha_resources, stale_lrm("pve03", 45)),
    Case("HAV-I-0031", ha_findings, with_ha_resources, add_resource("vm:200", "pve01", state=None, wanted="ignored")),
    Case("HAV-I-0032", ha_findings, with_ha_resources, lambda world: setattr(world.ha, "fence", True)),
    Case(
        "HAV-W-0034",
        ha_guest_check_findings,
        with_running_ha_vm,
        lambda world: world.vm(100, "pve02", "hostpci0: 0000:01:00.0\n"),
    ),
    Case("HAV-W-0038", what_if_findings, with_running_ha_vm, node_affinity_rule("vm:100", "pve02", strict=True)),
    Case(
        "HAV-W-0039",
        what_if_findings,
        with_running_ha_vm,
        lambda world: world.vm(100, "pve02", "memory: 99999\n", status="running"),
    ),
    Case(
        "HAV-W-0043",
        lambda world: paste(world, "fab cluster.check").findings,
        make_drain_world,
        node_affinity_rule("vm:103", "pve02", strict=True),
    ),
    Case("HAV-E-0040", what_if_findings, with_running_ha_vm, lambda world: world.die("pve03")),
    Case(
        "HAV-W-0041",
        ha_guest_check_findings,
        with_running_ha_vm,
        pve02_answers("ha-watchdog", "armed\nSoftware Watchdog\nmodule iTCO_wdt\n"),
    ),
)
