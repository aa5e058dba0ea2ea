"""ha.status: one fault, one finding, for every finding of HA."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.ha.checks import ha_report
from tests.support.ha_reading import codes, usual
from tests.support.ha_world import HaWorld
from tests.support.scenarios.findings_every_finding import OF_CHANGES

Break = Callable[[HaWorld], None]


def silence(name: str, seconds: float) -> Break:
    return lambda world: world.ha.agent_ages.update({name: seconds})


def agent(name: str, **values: str) -> Break:
    return lambda world: world.ha.agents[name].update(values)


def manager_age(seconds: float) -> Break:
    return lambda world: setattr(world.ha, "manager_age", seconds)


def disarm(state: str, mode: str) -> Break:
    return lambda world: world.ha.manager.update(disarm={"state": state, "mode": mode})


def add(sid: str, where: str, **options: object) -> Break:
    return lambda world: world.add(sid, where, **options)  # type: ignore[arg-type]


def units(name: str, *words: str) -> Break:
    return lambda world: world[name].overrides.update({"ha-units": (3, "\n".join(words) + "\n", "")})


def rule(name: str, guests: str, nodes: str, **options: object) -> Break:
    return lambda world: world.node_affinity(name, guests, nodes, **options)  # type: ignore[arg-type]


def together(affinity: str, guests: str) -> Break:
    return lambda world: world.resource_affinity("rule", affinity, guests)


def orders(seconds: float) -> Break:
    def give(world: HaWorld) -> None:
        world.ha.commands, world.ha.commands_age = "migrate vm:100 pve02\n", seconds

    return give


def maintenance(name: str, drained: bool = True) -> Break:
    return lambda world: world.maintenance(name, drained=drained)


def released(name: str) -> Break:
    return lambda world: world.armed.discard(name)


def fence_cfg(world: HaWorld) -> None:
    world.ha.fence = True


def other_copy(world: HaWorld) -> None:
    world.copy("pve03").resources += "vm: 999\n\tstate started\n"


def old_node(world: HaWorld) -> None:
    world["pve03"].version = "8.4.1"
    world.node_affinity("rule", "vm:100", "pve01")


def old_groups(world: HaWorld) -> None:
    world.group("g", "pve01")


def mixed(world: HaWorld) -> None:
    world.group("g", "pve01")
    world.node_affinity("rule", "ct:101", "pve02")


def moving_for(minutes: int) -> Break:
    def move(world: HaWorld) -> None:
        world.add("vm:200", "pve01", state="migrate", service={"target": "pve02"})
        since = f"{1_795_000_000 - 60 * minutes:08X}"
        world["pve01"].overrides["ha-tasks"] = (
            0,
            f"UPID:pve01:00000D2C:0003C0F2:{since}:qmigrate:200:root@pam: 0\n",
            "",
        )

    return move


CASES: list[tuple[str, Break, list[tuple[str, str]]]] = [
    ("the manager is silent", manager_age(45), [("HAV-E-0001", "lab")]),
    ("the manager reports", manager_age(29), []),
    ("no manager yet", lambda world: world.ha.manager.pop("master_node"), [("HAV-E-0001", "lab")]),
    ("an agent with guests is silent", silence("pve02", 45), [("HAV-E-0002", "pve02")]),
    ("an agent without guests is silent", silence("pve03", 45), [("HAV-W-0030", "pve03")]),
    ("an agent never reported", lambda world: world.ha.agents.pop("pve03"), [("HAV-W-0030", "pve03")]),
    ("a guest in error", add("vm:200", "pve01", state="error"), [("HAV-E-0003", "vm:200")]),
    ("a guest in recovery", add("vm:200", "pve01", state="recovery"), [("HAV-E-0004", "vm:200")]),
    ("the lock is lost", agent("pve02", state="lost_agent_lock"), [("HAV-E-0007", "pve02")]),
    ("disarmed", disarm("disarmed", "freeze"), [("HAV-W-0008", "lab")]),
    ("disarming", disarm("disarming", "ignore"), [("HAV-W-0008", "lab")]),
    ("maintenance", maintenance("pve03"), [("HAV-W-0009", "pve03")]),
    ("restart mode", agent("pve02", mode="restart"), [("HAV-W-0010", "pve02")]),
    ("shutdown mode", agent("pve02", mode="shutdown"), [("HAV-W-0010", "pve02")]),
    ("frozen", add("vm:200", "pve01", state="freeze"), [("HAV-W-0011", "pve01")]),
    ("a migration of an hour", moving_for(60), [("HAV-W-0013", "vm:200")]),
    ("a migration of some minutes", moving_for(5), []),
    ("no such guest", add("vm:200", "pve01", exists=False), [("HAV-W-0014", "vm:200")]),
    ("moved by hand", add("vm:200", "pve01", on="pve03"), [("HAV-W-0015", "vm:200")]),
    ("a strict rule is violated", rule("rule", "vm:100", "pve03", strict=True), [("HAV-W-0016", "rule")]),
    ("a rule is not quite satisfied", rule("rule", "vm:100", "pve03"), []),
    ("apart", together("positive", "vm:100,ct:101"), [("HAV-W-0016", "rule")]),
    ("an unknown node", rule("rule", "vm:100", "pve01,pve09"), [("HAV-W-0017", "rule")]),
    ("an unmanaged guest", rule("rule", "vm:100,vm:555", "pve01"), [("HAV-W-0018", "rule")]),
    ("a rule that is dropped", together("positive", "vm:100"), [("HAV-W-0019", "rule")]),
    ("groups and rules", mixed, [("HAV-W-0021", "lab")]),
    ("groups of old", old_groups, [("HAV-W-0022", "lab")]),
    ("rules and an old node", old_node, [("VER-W-0001", "lab"), ("HAV-W-0023", "lab")]),
    ("a missing group", add("vm:200", "pve01", group="gone"), [("HAV-W-0024", "gone")]),
    ("orders that wait", orders(40), [("HAV-W-0025", "lab")]),
    ("orders just given", orders(5), []),
    ("an agent from the future", silence("pve02", -10), [("HAV-W-0026", "pve02")]),
    ("a manager from the future", manager_age(-10), [("HAV-W-0026", "pve01")]),
    ("no mux", units("pve02", "inactive", "active", "active"), [("HAV-W-0027", "pve02")]),
    ("no crm", units("pve02", "active", "failed", "active"), [("HAV-W-0027", "pve02")]),
    ("no watchdog", released("pve02"), [("HAV-W-0028", "pve02")]),
    ("another copy", other_copy, [("HAV-W-0029", "pve03")]),
    ("ignored guests", add("vm:200", "pve01", state=None, wanted="ignored"), [("HAV-I-0031", "lab")]),
    ("fence.cfg", fence_cfg, [("HAV-I-0032", "lab")]),
]


@pytest.mark.parametrize(("broken", "expected"), [case[1:] for case in CASES], ids=[case[0] for case in CASES])
def test_each_fault_is_one_finding(broken: Break, expected: list[tuple[str, str]]) -> None:
    world = usual()
    broken(world)

    report = ha_report(world.ha_facts())

    assert codes(report) == expected
    letters = {code.split("-")[1] for code, _ in expected}
    assert report.exit_code == (5 if "E" in letters else 4 if "W" in letters else 0)


def test_every_finding_of_ha_is_produced_by_a_case_here_or_a_test_of_the_status() -> None:
    produced = {code for case in CASES for code, _ in case[2]}
    produced |= {"HAV-E-0005", "HAV-E-0006", "HAV-W-0012", "HAV-W-0020"}
    # Of changes, of what is only supposed, and of best practices.
    others = OF_CHANGES | {"HAV-W-0038", "HAV-W-0039", "HAV-E-0040", "HAV-W-0041"}

    assert {entry.code for entry in CATALOGUE if entry.code.startswith("HAV")} <= produced | others
