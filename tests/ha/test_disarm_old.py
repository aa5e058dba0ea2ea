"""ha.disarm and ha.arm before Proxmox VE 9.2, in memory: services stopped and started in their order."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import planning, runs
from pvefleet.engine.procedure import Step
from pvefleet.facts.ha import HA
from pvefleet.ha import systemd_services
from pvefleet.ha.disarm import ArmHa, DisarmHa
from tests.support import branches, takeover
from tests.support.gates import name_of
from tests.support.stage import Process, Stage
from tests.support.stopped_ha_stage import AGENT, MANAGER, StoppableHa, orders, staged

RUN = "20261121-032104-0001"
NODES = ("pve02", "pve03", "pve01")
"""In the order in which they are stopped: the manager's last."""


def world(stage: Stage) -> StoppableHa:
    assert isinstance(stage.world, StoppableHa)
    return stage.world


def planned(process: Process, procedure: Any) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def run(stage: Stage, procedure: Any, process: Process | None = None, number: int = 1) -> RunReport:
    process = process or stage.process(f"one-{number}")
    plan = planned(process, procedure)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), f"{RUN[:-1]}{number}")


def off(folder: Path) -> Stage:
    stage = staged(folder)
    assert run(stage, DisarmHa()).state is RunState.DONE
    return stage


def is_off(stage: Stage) -> bool:
    there = world(stage)
    return set(there.states.values()) == {"inactive"} and not there.armed and not there.enabled


def is_on(stage: Stage) -> bool:
    there = world(stage)
    return set(there.states.values()) == {"active"} and "pve02" in there.armed and len(there.enabled) == 6


def test_agents_stop_first_and_the_manager_in_office_last(tmp_path: Path) -> None:
    stage = off(tmp_path / "stage")

    assert is_off(stage)
    assert stage.asked == [
        *((node, f"systemctl stop --no-block {AGENT}") for node in NODES),
        *((node, f"systemctl disable --now {AGENT}") for node in NODES),
        *((node, f"systemctl disable --now {MANAGER}") for node in NODES),
    ]
    assert planned(stage.process("two"), DisarmHa()).report.steps == ()


def test_it_is_armed_in_the_reverse_order(tmp_path: Path) -> None:
    stage = off(tmp_path / "stage")
    stage.asked.clear()

    assert run(stage, ArmHa(), number=2).state is RunState.DONE

    assert is_on(stage)
    back = NODES[::-1]
    assert stage.asked == [(node, f"systemctl enable --now {unit}") for unit in (MANAGER, AGENT) for node in back]
    assert planned(stage.process("three"), ArmHa()).report.steps == ()


@pytest.mark.parametrize("mode", ["freeze", "ignore"])
def test_the_plan_says_what_it_comes_to(tmp_path: Path, mode: str) -> None:
    report = planned(staged(tmp_path / "stage").process("one"), DisarmHa(mode)).report
    assert (
        report.summary == "disarm HA by stopping the LRM and CRM on 3 nodes; guests keep running without HA protection"
    )


def test_one_older_node_is_enough_and_a_new_cluster_is_told(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", version="9.2.11")
    (step,) = planned(stage.process("one"), DisarmHa()).report.steps
    assert step.commands == ("pve01: ha-manager crm-command disarm-ha freeze",)

    world(stage)["pve03"].version = "8.4.14"
    (step,) = planned(stage.process("one"), DisarmHa()).report.steps
    assert len(step.commands) == 9


def test_updated_while_it_was_off_it_is_armed_as_it_was_disarmed(tmp_path: Path) -> None:
    stage = off(tmp_path / "stage")
    for node in stage.world.nodes.values():
        node.version = "9.2.11"

    assert run(stage, ArmHa(), number=2).state is RunState.DONE
    assert is_on(stage)


def test_a_node_that_reboots_meanwhile_stays_off(tmp_path: Path) -> None:
    stage = off(tmp_path / "stage")
    world(stage).boot("pve02")
    assert is_off(stage)


BROKEN: dict[str, tuple[Callable[[StoppableHa], object], str]] = {
    "dead": (lambda there: there.die("pve02"), "HA has not recovered vm:100 from offline node pve02 yet"),
    "cut off": (
        lambda there: setattr(there["pve03"], "part", 2),
        "the corosync membership of pve01 does not include pve03",
    ),
    "moving": (
        lambda there: there.ha.manager["service_status"]["vm:100"].update(state="migrate", target="pve03"),
        "HA resource vm:100 is still in state migrate",
    ),
    "order": (
        lambda there: setattr(there.ha, "commands", "migrate vm:100 pve03\n"),
        "the CRM has not processed this queued command yet: migrate vm:100 pve03",
    ),
    "no manager": (
        lambda there: setattr(there.ha, "manager_age", 300),
        "the HA manager (CRM) is not updating its status",
    ),
    "maintenance": (
        lambda there: there.maintenance("pve02", drained=False),
        "HA resource vm:100 has not left pve02, which is in maintenance mode",
    ),
    "silent": (
        lambda there: there.ha.agent_ages.update(pve03=50),
        "the HA LRM on pve03 has not updated its status for 50 s",
    ),
}


@pytest.mark.parametrize("what", BROKEN)
def test_it_does_not_begin_where_a_node_could_be_fenced_for_it(tmp_path: Path, what: str) -> None:
    stage = staged(tmp_path / "stage")
    breaks, why = BROKEN[what]
    breaks(world(stage))
    assert planned(stage.process("one"), DisarmHa()).report.refusals == (f"ha/disarm: {why}",)


def test_each_gate_is_the_only_one_that_notices(tmp_path: Path) -> None:
    """Without it the plan would be let through."""
    noticed = {
        "all_nodes_are_members": "cut off",
        "can_stop_ha_services": "order",
        "no_resource_must_move": "maintenance",
    }
    for gate, what in noticed.items():
        stage = staged(tmp_path / gate)
        BROKEN[what][0](world(stage))
        plan = planned(stage.process("one"), DisarmHa())
        (step,) = (step for lane in plan.lanes for step in lane.steps)
        shut = [name_of(check) for check in step.gate if not check(plan.facts).met]
        assert shut == [gate]


def test_an_agent_that_does_not_stop_keeps_its_manager_and_is_woken_again(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    world(stage).stuck.add("pve02")

    # The script that stops a manager has its own test; here it refuses as that shows.
    def refuses(stage: Stage, name: str, argv: list[str]) -> None:
        if argv[-1] != MANAGER or argv[1] != "disable":
            orders(stage, name, argv)

    stage.effects = refuses
    report = run(stage, DisarmHa())

    assert report.state is RunState.STUCK
    assert "pve-ha-lrm on pve02 is deactivating" in report.steps[0].why
    assert "ha-manager set SID --state ignored" in report.next[0]
    assert world(stage).managers

    world(stage).stuck.clear()
    world(stage).end("pve02")
    undone = takeover.take_up(stage.process("two"), DisarmHa, runs.undo)
    assert undone is not None
    assert undone.state is RunState.UNDONE
    assert is_on(stage)


@pytest.mark.parametrize(("renewed", "stops"), [(None, True), (False, True), (True, False)])
def test_a_manager_stops_only_when_no_agent_renews_its_lock(tmp_path: Path, renewed: bool | None, stops: bool) -> None:
    """None: there is no lock; False: one that a dead node has left; True: an agent lives."""
    lock, asked = tmp_path / "ha_agent_pve02_lock", tmp_path / "asked"
    if renewed is not None:
        lock.mkdir()
    shims = tmp_path / "bin"
    shims.mkdir()
    # The time until the second look is when an agent that lives renews its lock.
    (shims / "sleep").write_text(f"#!/bin/sh\n{f'touch -d 2030-01-01 {lock}' if renewed else ''}\n")
    (shims / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{asked}\n')
    for shim in shims.iterdir():
        shim.chmod(0o755)
    command = systemd_services.stop_commands(("pve01",))[-1]
    argv = [word.replace("/etc/pve/priv/lock", str(tmp_path)) for word in command.argv]

    done = subprocess.run(argv, env={"PATH": f"{shims}:/usr/bin:/bin"}, capture_output=True, text=True, check=False)

    assert (done.returncode == 0, asked.exists()) == (stops, stops), done
    if not stops:
        assert done.stdout == "cannot stop the CRM: an LRM is still active and holds ha_agent_pve02_lock\n"


def wanted(stage: Stage) -> list[str]:
    """What HA is to do with vm:100 and vm:101."""
    return [line.split()[1] for line in world(stage).ha.resources.splitlines() if line.startswith("\tstate")]


def of_two(folder: Path) -> Stage:
    """vm:101 is under HA as well, and is to be off."""
    stage = staged(folder)
    world(stage).add("vm:101", "pve03", state="stopped", wanted="stopped", running=False)
    return stage


def test_guests_are_ignored_for_the_time_where_that_is_wanted(tmp_path: Path) -> None:
    stage = of_two(tmp_path / "stage")

    assert run(stage, DisarmHa("ignore")).state is RunState.DONE
    assert (is_off(stage), wanted(stage), world(stage).keeps) == (True, ["ignored", "ignored"], True)

    # Somebody takes one out for good meanwhile.
    (stage.root / "ha" / "pvefleet-states").write_text("vm:100 started\nvm:101 stopped\nvm:102 started\n")
    assert run(stage, ArmHa(), number=2).state is RunState.DONE
    assert (is_on(stage), wanted(stage), world(stage).keeps) == (True, ["started", "stopped"], False)


@pytest.mark.sweep
@pytest.mark.parametrize("how", ["resumed", "undone"])
def test_ignoring_killed_at_any_moment(tmp_path: Path, how: str) -> None:
    take_up = {"resumed": runs.resume, "undone": runs.undo}[how]

    def check(stage: Stage, moment: int) -> None:
        report = takeover.take_up(stage.process("two"), DisarmHa, take_up, sweep=f"ignoring before 9.2 {how}")
        assert report is None or str(report.state) == ("done" if how == "resumed" else how), (moment, report)
        if report is not None:
            states = ["ignored", "ignored"] if how == "resumed" else ["started", "stopped"]
            assert wanted(stage) == states, moment
            assert is_off(stage) if how == "resumed" else is_on(stage), moment

    branches.sweep(tmp_path, of_two, lambda process: run(process.stage, DisarmHa("ignore"), process), check)


@pytest.mark.sweep
@pytest.mark.parametrize("how", ["resumed", "undone", "cleaned"])
def test_disarming_killed_at_any_moment(tmp_path: Path, how: str) -> None:
    take_up = {"resumed": runs.resume, "undone": runs.undo, "cleaned": runs.clean}[how]

    def check(stage: Stage, moment: int) -> None:
        report = takeover.take_up(stage.process("two"), DisarmHa, take_up, sweep=f"before 9.2 {how}")
        assert report is None or str(report.state) == ("done" if how == "resumed" else how), (moment, report)
        if report is not None:
            assert is_off(stage) if how == "resumed" else is_on(stage), moment

    branches.sweep(tmp_path, staged, lambda process: run(process.stage, DisarmHa(), process), check)


@pytest.mark.sweep
def test_arming_killed_at_any_moment_is_gone_on_with(tmp_path: Path) -> None:
    def check(stage: Stage, moment: int) -> None:
        report = takeover.take_up(stage.process("two"), ArmHa, sweep="before 9.2 resumed")
        assert report is None or report.state is RunState.DONE, (moment, report)
        assert report is None or is_on(stage), moment

    branches.sweep(tmp_path, off, lambda process: run(process.stage, ArmHa(), process, 2), check)


def test_a_second_operator_arms_what_the_first_has_forgotten(tmp_path: Path) -> None:
    stage = off(tmp_path / "stage")
    world(stage).ha.commands = "stop vm:100 60\n"

    plan = planned(stage.process("two"), ArmHa())

    assert plan.report.summary == "arm HA; the CRM then runs its queued commands: stop vm:100 60"
    assert run(stage, ArmHa(), number=2).state is RunState.DONE


def test_it_is_not_armed_while_a_node_is_cut_off(tmp_path: Path) -> None:
    stage = off(tmp_path / "stage")
    stage.world["pve03"].part = 2
    assert planned(stage.process("two"), ArmHa()).report.refusals == (
        "ha/arm: pve03 is not confirmed down: it was not checked for signs of life",
    )


def test_an_agent_that_has_died_was_not_stopped(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    for name in stage.world.nodes:
        world(stage).states[name, AGENT] = world(stage).states[name, MANAGER] = "failed"
    assert not systemd_services.are_ha_services_stopped(stage.world.facts(HA)).met
    assert planned(stage.process("one"), ArmHa()).report.idle == "HA is already armed"

    world(stage).states["pve02", AGENT], world(stage).ha.agents["pve02"]["mode"] = "inactive", "restart"
    assert len(planned(stage.process("one"), ArmHa()).report.steps) == 1


def test_what_was_not_seen_is_not_stopped() -> None:
    there = StoppableHa()
    there["pve02"].overrides["ha-units"] = (124, "", "")
    facts = there.facts(HA)
    why = "the state of the HA services on pve02 is unknown"
    assert (systemd_services.are_ha_services_stopped(facts).why, systemd_services.can_stop_ha_services(facts).why) == (
        why,
        why,
    )


def test_both_ways_are_one_step_to_the_journal(tmp_path: Path) -> None:
    """A run that a former version began on a cluster that can be told goes on as it was."""
    plan = planned(staged(tmp_path / "stage").process("one"), DisarmHa())
    (lane,) = DisarmHa().lanes(replace(plan.premise, service_nodes=()))
    steps: list[Step] = [*lane.steps, *plan.lanes[0].steps]
    assert {(step.id, step.undo.id if step.undo else "") for step in steps} == {("ha/disarm", "ha/arm")}
