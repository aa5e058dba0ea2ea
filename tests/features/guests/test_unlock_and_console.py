"""Tests for guest.unlock where it differs from snapshot.unlock, and for the command that guest.console chooses."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused, Unreachable
from pvefleet.core.evidence import Evidence, ProbeMethod, ProbeResult, ProbeSign, Vantage
from pvefleet.core.evidence_level import Level
from pvefleet.engine import planning, runs
from pvefleet.engine.demands import poll_for
from pvefleet.engine.planning import plan_reads
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.features.access.shell import ssh_command
from pvefleet.features.access.shell import ssh_command as console_command
from pvefleet.features.access.shell.console import Console, console_of
from pvefleet.features.guests.list_command import list_guests
from pvefleet.features.guests.selection import select_single_guest
from pvefleet.features.guests.unlock import RemoveLock
from pvefleet.features.snapshots.unlock import UnlockGuest
from pvefleet.model.evidence.checks import evaluate_evidence
from pvefleet.transport.ssh.openssh import Hop
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import make_storage_world
from tests.support.plans import facts_for
from tests.support.power_stage import make_power_stage, stage_with_stopped_guests
from tests.support.scenarios.evidence_expected_votes import make_proof


@pytest.mark.parametrize(
    ("procedure", "lock", "dead", "codes"),
    [
        (RemoveLock("100"), "backup", "", []),
        (RemoveLock("100"), "copy", "", []),
        (RemoveLock("100"), "suspended", "", ["SNT-E-0010"]),
        (RemoveLock("100"), "backup", "pve03", []),
        (RemoveLock("100"), "migrate", "pve03", ["SNT-E-0012"]),
        (RemoveLock("100"), "copy", "pve03", ["SNT-E-0012"]),
        (UnlockGuest("100"), "backup", "pve03", []),
    ],
)
def test_guest_unlock_needs_other_nodes_only_for_locks_that_they_can_hold(
    tmp_path: Path, procedure: RemoveLock, lock: str, dead: str, codes: list[str]
) -> None:
    world = make_storage_world()
    world.vm(100, "pve01", f"lock: {lock}\n")
    if dead:
        world.kill(dead)
    facts = facts_for(procedure, Stage(tmp_path, world).process("plan").run_context())

    report = planning.plan(procedure, facts, ()).report

    assert [finding.code for finding in report.findings if finding.code.startswith("SNT")] == codes


def test_guest_unlock_detects_a_clone_task_on_another_node_that_holds_the_lock(tmp_path: Path) -> None:
    world = make_storage_world()
    world.vm(100, "pve01", "lock: clone\n")
    world.vm(101, "pve02")
    world.task("pve02", "qmclone", 101)
    facts = Stage(tmp_path, world).process("plan").run_context().observe(plan_reads(RemoveLock))

    assert "SNT-E-0011" in [finding.code for finding in planning.plan(RemoveLock("100"), facts, ()).report.findings]


def test_guest_unlock_keeps_a_migration_lock_if_a_node_fails_after_planning(tmp_path: Path) -> None:
    world = make_storage_world()
    world.vm(100, "pve01", "lock: migrate\n")
    site = Stage(tmp_path, world).process("one").run_context()
    plan = planning.plan(RemoveLock("100"), facts_for(RemoveLock("100"), site), ())
    world.kill("pve03")

    with pytest.raises(Refused):
        runs.start(plan, site, "20261121-032104-0001")

    assert world.config(100).options["lock"] == "migrate"


@pytest.mark.parametrize(
    ("lock", "dead", "condition"),
    [
        ("backup", (), ""),
        ("copy", (), ""),
        ("backup", ("pve03",), ""),
        ("migrate", ("pve03",), "If pve03 stays down"),
        ("backup", ("pve01",), "When pve01 is back online"),
        ("backup", ("pve02", "pve03"), "When /etc/pve on pve01 is writable again"),
    ],
)
def test_the_fix_for_a_stale_lock_either_works_or_names_its_precondition(
    tmp_path: Path, lock: str, dead: tuple[str, ...], condition: str
) -> None:
    world = make_storage_world()
    world.vm(100, "pve01", f"lock: {lock}\n")
    for name in dead:
        world.kill(name)
    (finding,) = (
        candidate for candidate in list_guests(fleet_of(world), "@all").findings if candidate.code == "GST-W-0004"
    )
    procedure = RemoveLock("100")
    site = Stage(tmp_path, world).process("one").run_context()

    plan = planning.plan(procedure, facts_for(procedure, site), ())

    assert finding.commands[-1] == "fab guest.unlock 100"
    assert condition in finding.fix if condition else finding.fix.startswith("Remove the lock")
    assert bool(plan.report.refusals) is bool(condition)
    if not condition:
        assert runs.start(plan, site, "20261121-032104-0001").state is RunState.DONE
        assert "lock" not in world.config(100).options


def stage_with_dead_migration_peer(directory: Path) -> Stage:
    world = make_storage_world()
    world.vm(100, "pve01", "lock: migrate\n")
    world.kill("pve03")
    return Stage(directory, world)


def test_guest_unlock_removes_a_migration_lock_once_the_other_node_is_confirmed_down(tmp_path: Path) -> None:
    stage = stage_with_dead_migration_peer(tmp_path)
    site, procedure = stage.process("one").run_context(), RemoveLock("100", off=(("pve03", "unplugged"),))
    vantages = tuple(Vantage(name, ((ProbeMethod.PING, "10.77.0.3"),)) for name in ("pve01", "pve02"))
    probes = tuple(ProbeResult(host.name, *host.paths[0], ProbeSign.SILENT, "no reply") for host in vantages)

    def plan(procedure: RemoveLock) -> planning.Planned:
        statement = procedure.special_hosts.statements.get("pve03")
        stage.proofs = (evaluate_evidence(Evidence("pve03", vantages, probes, (), (), statement), Level.E3),)
        return planning.plan(procedure, facts_for(procedure, site), ())

    (refusal,) = plan(RemoveLock("100")).report.blocking_findings
    report = runs.start(plan(procedure), site, "20261121-032104-0001")

    assert refusal.commands == ("fab guest.unlock 100 --off pve03='how you verified it'",)
    assert fix_problem(refusal) == ""
    assert procedure.confirmation(None).text == "pve03 is off"
    assert report.state is RunState.DONE
    assert "lock" not in stage.world.config(100).options


def test_guest_unlock_gate_closes_if_the_dead_node_shows_a_sign_of_life(tmp_path: Path) -> None:
    stage = stage_with_dead_migration_peer(tmp_path)
    site = stage.process("one").run_context()
    stage.proofs = (make_proof("pve03"),)
    (step,) = planning.plan(RemoveLock("100"), facts_for(RemoveLock("100"), site), ()).lanes[0].steps

    stage.proofs = (make_proof("pve03", suffices=False, alive=True),)

    verdicts = [check(poll_for(site.observe, step.gate)) for check in step.gate]
    assert [verdict.why for verdict in verdicts if not verdict.met] == ["the task list of pve03 could not be read"]


def console(directory: Path, vmid: str, options: str = "") -> Console:
    stage = make_power_stage(directory)
    stage.world.shared.confs["pve01", "qemu", 100] += options
    facts = stage.process("plan").run_context().observe(frozenset({GUESTS, GUEST_CONFIGS}))
    return console_of(select_single_guest(facts, vmid))


def test_a_container_and_a_vm_with_a_serial_socket_have_a_console(tmp_path: Path) -> None:
    assert console(tmp_path / "ct", "102").argv == ("pct", "console", "102")
    assert console(tmp_path / "vm", "100", "serial1: socket\n").argv == ("qm", "terminal", "100")


def test_guest_console_suggests_a_free_serial_port_for_a_vm_without_a_serial_socket(tmp_path: Path) -> None:
    with pytest.raises(Refused) as refused:
        console(tmp_path, "100", "serial0: /dev/ttyS0\n")

    assert "qm set 100 --serial1 socket" in refused.value.hint


def test_guest_console_suggests_guest_start_for_a_stopped_guest(tmp_path: Path) -> None:
    with pytest.raises(Refused) as refused:
        console_of(select_single_guest(stage_with_stopped_guests(tmp_path).world.facts(GUESTS, GUEST_CONFIGS), "102"))

    assert refused.value.hint.endswith("guest.start 102")


class ProcessReplaced(Exception):
    """Raised in place of the exec call that replaces the process."""


def on_a_terminal(fleet: Fleet) -> Fleet:
    return replace(fleet, environment=replace(fleet.environment, interactive=True))


@pytest.mark.parametrize(
    ("user", "origin", "remote"),
    [("root", "", "pct console 102"), ("ops", "pve01", "sudo -n -H -- pct console 102"), ("root", "pve02", "")],
)
def test_guest_console_runs_as_root_with_a_terminal_on_the_node_that_owns_the_guest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, user: str, origin: str, remote: str
) -> None:
    def execute(argv: tuple[str, ...]) -> None:
        raise ProcessReplaced(*argv)

    fleet = replace(
        on_a_terminal(fleet_of(make_power_stage(tmp_path).world)), inventory=Mock(known_hosts=tmp_path / "known_hosts")
    )
    monkeypatch.setattr(type(fleet), "origin_node", property(lambda _fleet: origin))
    monkeypatch.setattr(ssh_command, "_replace_process", execute)
    monkeypatch.setattr(
        ssh_command, "_working_route", lambda _fleet, _inventory, entry: (Hop(entry.name, entry.endpoint, user, None),)
    )

    with pytest.raises(ProcessReplaced) as replaced:
        console_command.open_console(fleet, "102")

    argv = replaced.value.args
    if remote:
        assert (argv[0], argv[-1]) == ("ssh", remote)
        assert {"-t", "HostKeyAlias=pve02"} <= set(argv)
    else:
        assert argv == ("pct", "console", "102")


def test_the_console_of_a_guest_on_a_dead_node_reports_that_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = make_power_stage(tmp_path).world
    world.kill("pve02")

    with pytest.raises(Unreachable) as unreachable:
        console_command.open_console(on_a_terminal(fleet_of(world)), "102")

    assert unreachable.value.node == "pve02"
