"""A step that fails for an unknown reason shows its native error and the suspects, and is not repeated in a loop."""

from __future__ import annotations

import io
import json
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from lab.pve.cfs import CommandError
from pvefleet.core.errors import ExitCode
from pvefleet.core.program import PROGRAM
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.facts.changes.items import ItemKind, Key, Transition, plain_value
from pvefleet.features.diagnosis import failed_step_command as failure_evidence
from pvefleet.features.guests.steps import debug_start, start_stop
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.report_output import present
from tests.support.stage_operator import StageOperator
from tests.support.task_logs import add_task

Run = Callable[[str], Any]
HOOK = "pre-start hook", 121
HOOK_ERROR = "unsupported debian version '13.1'"
NO_PORT = "no physical interface on bridge 'vmbr0'"
QEMU_EXIT = "start failed: QEMU exited with code 1"
NETDEV = "kvm: -netdev type=tap,id=net0: network script /usr/libexec/qemu-server/pve-bridge failed with status 6400"
BRIDGE = ("auto vmbr0", "iface vmbr0 inet manual", "bridge-ports none")
VLAN_AWARE = ("bridge-vlan-aware yes", "bridge-vids 2-4094")


@pytest.fixture
def world() -> World:
    """VM 120 on pve02 and CT 121 on pve03 are stopped."""
    world = make_drain_world()
    world.vm(120, "pve02", "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=20\n")
    world.ct(121, "pve03", "onboot: 1\n")
    return world


@pytest.fixture
def stage(world: World, tmp_path: Path) -> Stage:
    return Stage(tmp_path, world)


@pytest.fixture
def run(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> Run:
    operator = StageOperator(stage, monkeypatch)

    def run(arguments: str) -> Any:
        operator.type(f"{PROGRAM} {arguments}")
        return operator.last

    return run


def screen(report: RunReport) -> str:
    present(report, out=(out := io.StringIO()))
    print(out.getvalue())
    return " ".join(out.getvalue().split())


def break_bridge(world: World) -> None:
    for name, node in world.nodes.items():
        lines = BRIDGE if name == "pve02" else (*BRIDGE, *VLAN_AWARE)
        node.items[Key(ItemKind.FILE, "/etc/network/interfaces")] = plain_value(lines)
    world.obstacles["start", 120] = f"{NO_PORT}\n{NETDEV}\n{QEMU_EXIT}"


def upgrade(world: World, node: str, package: str, *, age: float) -> None:
    versions = plain_value(["1.0"]), plain_value(["1.1"])
    world[node].transitions.append(Transition(Key(ItemKind.PACKAGE, package), *versions, NOW - age, NOW - age, "dpkg"))


def test_a_failed_start_shows_the_first_specific_error_and_how_the_node_differs(world: World, run: Run) -> None:
    break_bridge(world)

    report = run("guest.start 120")

    text = screen(report)
    assert f"failed: start VM 120 (vm120) on pve02: {NO_PORT}" in text
    assert "suspect: /etc/network/interfaces on pve02: differs from pve01, pve03" in text
    assert "-bridge-vlan-aware yes -bridge-vids 2-4094" in text
    assert QEMU_EXIT not in text
    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert report.next_command == f"{PROGRAM} run.resume {report.id} --yes"


def test_run_show_and_json_have_the_evidence_from_the_journal_of_the_nodes(
    world: World, stage: Stage, run: Run
) -> None:
    break_bridge(world)
    report = run("guest.start 120")
    world["pve02"].items.clear()

    shown = run("run.show")

    assert shown.failures == report.failures
    assert QEMU_EXIT in screen(shown)
    assert NO_PORT in (stage.node("pve01") / "pvefleet/runs" / report.id / "journal").read_text().splitlines()[-1]
    present(shown, as_json=True, out=(out := io.StringIO()))
    (failure,) = json.loads(out.getvalue())["failures"]
    assert (failure["object"], failure["name"], failure["error"]) == ("vm", "120", NO_PORT)


def test_a_failed_container_start_quotes_the_hook_from_one_debug_start(world: World, stage: Stage, run: Run) -> None:
    world.obstacles[HOOK] = HOOK_ERROR

    report = run("guest.start 121")

    assert stage.commands("pct start") == ["pct start 121", "pct start 121 --debug"]
    text = screen(report)
    assert f"failed: start CT 121 (ct121) on pve03: {HOOK_ERROR}" in text
    assert f"After you have fixed the cause, repeat the change: {PROGRAM} run.resume {report.id}" in text
    assert text.endswith(f"next: {PROGRAM} cluster.changes pve03")
    assert run("run.show").next_command == report.next_command

    del world.obstacles[HOOK]
    assert run(f"run.resume {report.id}").state is RunState.DONE


def test_a_debug_start_that_succeeds_completes_the_step(world: World, stage: Stage, run: Run) -> None:
    world.obstacles[HOOK] = HOOK_ERROR
    stage.before("pct start 121 --debug", lambda _call: world.obstacles.clear())

    report = run("guest.start 121")

    assert (report.state, report.failures, world.nodes_running(121)) == (RunState.DONE, (), ["pve03"])
    assert "second start with --debug succeeded" in report.steps[0].why


@pytest.mark.parametrize("hazard", ["runs elsewhere", "HA resource", "ignored HA resource"])
def test_the_debug_start_is_neither_run_nor_advised_for_an_ha_guest_or_if_the_gate_fails(
    world: World, stage: Stage, run: Run, hazard: str
) -> None:
    def add_hazard(_call: object) -> None:
        if hazard == "runs elsewhere":
            world["pve01"].containers[121] = "running"
        else:
            world.ha.resources += f"\nct: 121\n\tstate {'ignored' if 'ignored' in hazard else 'stopped'}\n"

    stage.fail("pct start 121", "startup for container '121' failed")
    stage.before("pct start 121", add_hazard)

    report = run("guest.start 121")

    assert stage.commands("pct start") == ["pct start 121"]
    assert report.exit_code is ExitCode.NEEDS_HANDS
    assert "--debug" not in screen(report)


def test_a_start_script_is_repeated_with_debug_on_its_last_line(world: World, stage: Stage) -> None:
    world.obstacles[HOOK] = HOOK_ERROR
    start = start_stop.start_after_backup(PlacedGuest(121, "lxc", "pve03"))

    with pytest.raises(CommandError, match=HOOK_ERROR):
        stage.run("pve03", shlex.join(debug_start.with_debug(start.command).argv))


def test_a_container_start_that_fails_before_lxc_is_not_repeated(world: World, stage: Stage, run: Run) -> None:
    world.obstacles["start", 121] = "hookscript error for 121 on pre-start: script 'local:snippets/a' does not exist"

    report = run("guest.start 121")

    assert stage.commands("pct start") == ["pct start 121"]
    assert not report.failures[0].repeated


@pytest.mark.parametrize("again", ["guest.start 120", "run.resume {}"])
def test_the_second_identical_failure_leads_to_the_changes(world: World, run: Run, again: str) -> None:
    break_bridge(world)

    second = run(again.format(run("guest.start 120").id))

    assert second.next_command == f"{PROGRAM} cluster.changes pve02"


def test_another_error_or_a_success_in_between_makes_a_failure_new(world: World, run: Run) -> None:
    break_bridge(world)
    run("guest.start 120")
    world.obstacles["start", 120] = "cannot allocate memory"
    assert not run("guest.start 120").failures[0].repeated

    world.obstacles.clear()
    run("guest.start 120")
    run("guest.shutdown 120")
    break_bridge(world)
    assert not run("guest.start 120").failures[0].repeated


def test_a_native_failure_before_the_run_counts_and_excludes_later_changes(world: World, run: Run) -> None:
    break_bridge(world)
    upgrade(world, "pve02", "qemu-server", age=900)
    upgrade(world, "pve02", "pve-qemu-kvm", age=300)
    for age in (600, 0):
        add_task(world["pve02"], "qmstart", 120, QEMU_EXIT, NO_PORT, NETDEV, age=age)

    report = run("guest.start 120")

    assert report.next_command == f"{PROGRAM} cluster.changes pve02"
    assert "package qemu-server on pve02: 1.0 -> 1.1" in screen(report)
    assert "pve-qemu-kvm" not in screen(report)


def test_a_service_that_fails_again_after_a_resume_quotes_its_journal(world: World, stage: Stage, run: Run) -> None:
    world.ha.resources, world.ha.manager["service_status"] = "", {}
    upgrade(world, "pve02", "corosync", age=60)
    stage.fail("systemctl restart corosync", "Job for corosync.service failed because the control process exited")
    stage.on("journalctl -b -u corosync", lambda _call: "parse error in config: unknown key\nFailed with result 'x'.")

    first = run("cluster.restart-corosync pve02 --accept RST-W-0001=test")
    second = run(f"run.resume {first.id}")

    assert "error: parse error in config: unknown key (from journalctl on pve02)" in screen(first)
    assert "package corosync on pve02" in screen(first)
    assert (second.id, second.next_command) == (first.id, f"{PROGRAM} cluster.changes pve02")
    assert f"After you have fixed the cause, resume the run: {PROGRAM} run.resume {first.id}" in screen(second)
    assert run("run.show").next_command == second.next_command
    (unfinished,) = (finding for finding in run("cluster.status").findings if finding.code == "RUN-W-0001")
    assert unfinished.commands[0] == f"{PROGRAM} run.show {first.id}"
    resume = f"next: after you have fixed the cause: {PROGRAM} run.resume {first.id}"
    assert screen(run("cluster.changes pve02")).endswith(resume)


@pytest.mark.parametrize(
    ("error", "kind", "nodes"),
    [
        ("[pve01] storage 'nas' is not online", "storage", ("pve01",)),
        ("ssh: connect to host 10.77.0.1 port 22: Connection refused", "login", ("pve02", "pve01")),
        ("unable to open the monitor", "vm", ("pve02", "pve01")),
    ],
)
def test_the_error_of_a_migration_selects_the_failing_object(
    stage: Stage, run: Run, error: str, kind: str, nodes: tuple[str, ...]
) -> None:
    stage.fail("qm migrate", error)

    (failure,) = run("guest.migrate 120 pve01").failures

    assert (failure.object, failure.nodes, failure.unread) == (kind, nodes, "")


def test_a_known_cause_needs_no_suspects(world: World, stage: Stage, run: Run) -> None:
    upgrade(world, "pve02", "qemu-server", age=60)
    stage.fail("qm start 120", QEMU_EXIT)
    stage.before("qm start 120", lambda _call: world.vm(120, "pve02", "net0: virtio,bridge=vmbr9\n"))

    report = run("guest.start 120")

    assert "has no bridge vmbr9" in screen(report)
    assert report.failures[0].suspects == ()


@pytest.mark.parametrize("problem", [None, KeyboardInterrupt(), ValueError("a defect")])
def test_a_failed_search_for_suspects_keeps_the_failure_and_the_exit_code(
    world: World, run: Run, monkeypatch: pytest.MonkeyPatch, problem: BaseException | None
) -> None:
    def search(*_arguments: object) -> None:
        raise problem or AssertionError

    break_bridge(world)
    monkeypatch.setattr(failure_evidence, "suspects", search)
    if problem is None:
        world["pve02"].delays["changes"] = 600

    report = run("guest.start 120")

    assert (report.state, report.exit_code) == (RunState.PARTLY, ExitCode.NEEDS_HANDS)
    assert NO_PORT in screen(report)
    assert ("has stopped" if problem else "the changes on pve02 could not be read") in report.failures[0].unread
