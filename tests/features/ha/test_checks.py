"""Tests that each HA fault produces exactly its own finding in ha.status."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.facts.host.services import HA_DAEMONS
from pvefleet.features.ha.checks import ha_report
from tests.support.ha_reports import codes_and_subjects, make_ha_world
from tests.support.in_memory.world import World

Fault = Callable[[World], None]


def lrm_status_age(name: str, seconds: float) -> Fault:
    return lambda world: world.ha.lrm_ages.update({name: seconds})


def lrm_status(name: str, **values: str) -> Fault:
    return lambda world: world.ha.lrm_statuses[name].update(values)


def crm_status_age(seconds: float) -> Fault:
    return lambda world: setattr(world.ha, "manager_age", seconds)


def disarm(state: str, mode: str) -> Fault:
    return lambda world: world.ha.manager.update(disarm={"state": state, "mode": mode})


def add(sid: str, node: str, **options: object) -> Fault:
    return lambda world: world.add(sid, node, **options)  # type: ignore[arg-type]


def units(name: str, *unit_states: str) -> Fault:
    return lambda world: world[name].units.update(zip(HA_DAEMONS, unit_states, strict=True))


def node_rule(name: str, guests: str, nodes: str, **options: object) -> Fault:
    return lambda world: world.node_affinity(name, guests, nodes, **options)  # type: ignore[arg-type]


def resource_rule(affinity: str, guests: str) -> Fault:
    return lambda world: world.resource_affinity("rule", affinity, guests)


def queued_command(seconds: float) -> Fault:
    def queue(world: World) -> None:
        world.ha.commands, world.ha.commands_age = "migrate vm:100 pve02\n", seconds

    return queue


def maintenance(name: str, drained: bool = True) -> Fault:
    return lambda world: world.maintenance(name, drained=drained)


def watchdog_released(name: str) -> Fault:
    return lambda world: world.armed.discard(name)


def fence_cfg(world: World) -> None:
    world.ha.fence = True


def diverging_resources_cfg(world: World) -> None:
    world.copy("pve03").resources += "vm: 999\n\tstate started\n"


def old_node(world: World) -> None:
    world["pve03"].version = "8.4.1"
    world.node_affinity("rule", "vm:100", "pve01")


def old_groups(world: World) -> None:
    world.group("g", "pve01")


def mixed(world: World) -> None:
    world.group("g", "pve01")
    world.node_affinity("rule", "ct:101", "pve02")


def migrating_for(minutes: int) -> Fault:
    def move(world: World) -> None:
        world.add("vm:200", "pve01", state="migrate", service={"target": "pve02"})
        since = f"{1_795_000_000 - 60 * minutes:08X}"
        world["pve01"].overrides["ha-tasks"] = (
            0,
            f"UPID:pve01:00000D2C:0003C0F2:{since}:qmigrate:200:root@pam: 0\n",
            "",
        )

    return move


CASES: list[tuple[str, Fault, list[tuple[str, str]]]] = [
    ("the manager is silent", crm_status_age(45), [("HAV-E-0001", "lab")]),
    ("the manager reports", crm_status_age(29), []),
    ("no manager yet", lambda world: world.ha.manager.pop("master_node"), [("HAV-E-0001", "lab")]),
    ("an agent with guests is silent", lrm_status_age("pve02", 45), [("HAV-E-0002", "pve02")]),
    ("an agent without guests is silent", lrm_status_age("pve03", 45), [("HAV-W-0030", "pve03")]),
    ("an agent never reported", lambda world: world.ha.lrm_statuses.pop("pve03"), [("HAV-W-0030", "pve03")]),
    ("a guest in error", add("vm:200", "pve01", state="error"), [("HAV-E-0003", "vm:200")]),
    ("a guest in recovery", add("vm:200", "pve01", state="recovery"), [("HAV-E-0004", "vm:200")]),
    ("the lock is lost", lrm_status("pve02", state="lost_agent_lock"), [("HAV-E-0007", "pve02")]),
    ("disarmed", disarm("disarmed", "freeze"), [("HAV-W-0008", "lab")]),
    ("disarming", disarm("disarming", "ignore"), [("HAV-W-0008", "lab")]),
    ("maintenance", maintenance("pve03"), [("HAV-W-0009", "pve03")]),
    ("restart mode", lrm_status("pve02", mode="restart"), [("HAV-W-0010", "pve02")]),
    ("shutdown mode", lrm_status("pve02", mode="shutdown"), [("HAV-W-0010", "pve02")]),
    ("frozen", add("vm:200", "pve01", state="freeze"), [("HAV-W-0011", "pve01")]),
    ("a migration of an hour", migrating_for(60), [("HAV-W-0013", "vm:200")]),
    ("a migration of some minutes", migrating_for(5), []),
    ("no such guest", add("vm:200", "pve01", exists=False), [("HAV-W-0014", "vm:200")]),
    ("moved by hand", add("vm:200", "pve01", on="pve03"), [("HAV-W-0015", "vm:200")]),
    ("a strict rule is violated", node_rule("rule", "vm:100", "pve03", strict=True), [("HAV-W-0016", "rule")]),
    ("a rule is not quite satisfied", node_rule("rule", "vm:100", "pve03"), []),
    ("apart", resource_rule("positive", "vm:100,ct:101"), [("HAV-W-0016", "rule")]),
    ("an unknown node", node_rule("rule", "vm:100", "pve01,pve09"), [("HAV-W-0017", "rule")]),
    ("an unmanaged guest", node_rule("rule", "vm:100,vm:555", "pve01"), [("HAV-W-0018", "rule")]),
    ("a rule that is dropped", resource_rule("positive", "vm:100"), [("HAV-W-0019", "rule")]),
    ("groups and rules", mixed, [("HAV-W-0021", "lab")]),
    ("groups of old", old_groups, [("HAV-W-0022", "lab")]),
    ("rules and an old node", old_node, [("VER-W-0001", "lab"), ("HAV-W-0023", "lab")]),
    ("a missing group", add("vm:200", "pve01", group="gone"), [("HAV-W-0024", "gone")]),
    ("orders that wait", queued_command(40), [("HAV-W-0025", "lab")]),
    ("orders just given", queued_command(5), []),
    ("an agent from the future", lrm_status_age("pve02", -10), [("HAV-W-0026", "pve02")]),
    ("a manager from the future", crm_status_age(-10), [("HAV-W-0026", "pve01")]),
    ("no mux", units("pve02", "inactive", "active", "active"), [("HAV-W-0027", "pve02")]),
    ("no crm", units("pve02", "active", "failed", "active"), [("HAV-W-0027", "pve02")]),
    ("no watchdog", watchdog_released("pve02"), [("HAV-W-0028", "pve02")]),
    ("another copy", diverging_resources_cfg, [("HAV-W-0029", "pve03")]),
    ("ignored guests", add("vm:200", "pve01", state=None, wanted="ignored"), [("HAV-I-0031", "lab")]),
    ("fence.cfg", fence_cfg, [("HAV-I-0032", "lab")]),
]


@pytest.mark.parametrize(("inject_fault", "expected"), [case[1:] for case in CASES], ids=[case[0] for case in CASES])
def test_ha_status_reports_exactly_the_expected_findings_for_each_fault(
    inject_fault: Fault, expected: list[tuple[str, str]]
) -> None:
    world = make_ha_world()
    inject_fault(world)

    report = ha_report(world.ha_facts())

    assert codes_and_subjects(report) == expected
    letters = {code.split("-")[1] for code, _ in expected}
    assert report.exit_code == (5 if "E" in letters else 4 if "W" in letters else 0)


@pytest.mark.parametrize(("state", "wanted"), [("fence", "started"), ("migrate", "started"), ("fence", "stopped")])
@pytest.mark.parametrize(("owner", "age", "blocks"), [("pve03", 90, True), ("pve02", 90, False), ("pve03", 1, False)])
def test_a_guest_that_has_left_a_fenced_node_is_named_as_the_cause_of_a_blocked_crm(
    owner: str, age: int, state: str, wanted: str, *, blocks: bool
) -> None:
    world = make_ha_world()
    add("vm:200", "pve02", on=owner, state=state, wanted=wanted)(world)
    crm_status_age(age)(world)

    findings = ha_report(world.ha_facts()).findings

    changes = [command for finding in findings for command in finding.commands if command.startswith("ha-manager")]
    assert changes == [f"ha-manager set vm:200 --state {value}" for value in ("ignored", wanted) if blocks]


@pytest.mark.parametrize(("state", "code"), [("fence", "HAV-W-0012"), ("started", "HAV-W-0015")])
def test_the_symptoms_of_a_blocked_crm_refer_to_its_repair(state: str, code: str) -> None:
    world = make_ha_world()
    add("vm:200", "pve02", on="pve03", state=state)(world)
    crm_status_age(90)(world)
    attempt = "1794990000.0 pve01 pve-ha-crm[9]: recover service 'vm:200' from fenced node 'pve02' to node 'pve01'\n"
    world.journal["pve01"] = attempt

    report = ha_report(world.ha_facts())

    (symptom,) = (finding for finding in report.findings if finding.code == code)
    assert "HAV-E-0001" in symptom.fix
    assert symptom.commands == ()
    assert (report.last_failover, report.failovers_seen) == (None, ())
