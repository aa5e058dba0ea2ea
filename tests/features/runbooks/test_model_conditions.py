"""A run gets the answers to built-in conditions from the model, and stops if an answer is unknown."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from pvefleet.facts.base import BASE
from pvefleet.facts.observation import Unread
from pvefleet.features.runbooks.checks import shell_test
from pvefleet.features.runbooks.conditions import Conditions
from pvefleet.features.runbooks.filled import Condition, NativeCommand
from pvefleet.features.runbooks.questions import is_met, sections_for, with_outage_question
from pvefleet.features.runbooks.values import GuestValue, JobValue, NodeValue
from tests.support.in_memory.world import World
from tests.support.runbook_player import BYSTANDER, RunbookPlayer, replicated_cluster
from tests.support.runbook_shell import Shell
from tests.support.runbooks import FRONT_MATTER, with_a_recovered_guest

pytestmark = pytest.mark.slow

UNIT = "pvescheduler"
STATES: dict[str, Callable[[World], object]] = {
    "running": lambda _: None,
    "stopped": lambda world: world["pve01"].units.update({UNIT: "inactive"}),
    "stopping": lambda world: world["pve01"].units.update({UNIT: "deactivating"}),
    "queued": lambda world: world.queue("pve01", UNIT),
    "restarting": lambda world: world["pve01"].unit_restarts.update({UNIT: (5, world["pve01"].uptime)}),
    "unread": lambda world: world["pve01"].overrides.update({"unit-states": (124, "", "")}),
}


def phase_of(player: RunbookPlayer, item: str) -> str:
    """Run a runbook whose second step has only *item*, and return the phase of that step."""
    file = player.directory / "own.md"
    file.write_text(FRONT_MATTER.format("") + f"## Begin\nRead this.\n## Test\n- {item}\n")
    player.type(f"runbook.run {file} --yes")
    return player.phases()["Test"]


@pytest.mark.parametrize(
    ("state", "key", "name", "phase"),
    [
        ("running", "before", "active", "done"),
        ("running", "if", "inactive", "skipped"),
        ("stopped", "before", "inactive", "done"),
        ("stopped", "if", "active", "skipped"),
        ("stopping", "before", "inactive", "refused"),
        ("queued", "before", "inactive", "refused"),
        ("queued", "if", "inactive", "skipped"),
        ("restarting", "if", "active", "skipped"),
        ("restarting", "before", "inactive", "refused"),
        ("restarting", "if", "inactive", "done"),
        ("unread", "if", "inactive", "refused"),
        ("unread", "if", "active", "refused"),
    ],
)
def test_service_condition_follows_the_state_in_the_model(
    state: str, key: str, name: str, phase: str, tmp_path: Path
) -> None:
    player = replicated_cluster(tmp_path)
    STATES[state](player.model)

    assert phase_of(player, f"{key}: {name}(nodes[0], '{UNIT}')") == phase, str(player)


@pytest.mark.parametrize(
    ("state", "job", "status"), [("inactive", "", 0), ("failed", "", 0), ("inactive", "74", 1), ("active", "", 1)]
)
def test_printed_check_for_an_inactive_service_fails_while_its_start_is_queued(
    state: str, job: str, status: int, tmp_path: Path
) -> None:
    shell = Shell(tmp_path)
    shell.program("systemctl", f"case $1 in show) echo Job={job} ;; is-active) echo {state} ;; esac")
    (condition,) = Conditions(str).inactive(NodeValue("pve01", "pve01"), UNIT)

    assert [shell.run(shell_test(check)).returncode for check in condition.checks] == [status]


@pytest.mark.parametrize("name", ["runs", "located"])
@pytest.mark.parametrize(("node", "phase"), [(0, "done"), (1, "skipped"), (2, "refused")])
def test_guest_condition_is_unknown_on_a_node_without_pmxcfs(name: str, node: int, phase: str, tmp_path: Path) -> None:
    player = replicated_cluster(tmp_path)
    player.model["pve03"].pmxcfs = "stopped"

    assert phase_of(player, f"if: {name}(guests[0], nodes[{node}])") == phase, str(player)


def test_runs_is_not_met_for_a_stopped_guest(tmp_path: Path) -> None:
    player = replicated_cluster(tmp_path)
    assert player.type(f"guest.shutdown {BYSTANDER} --yes").exit_code == 0, str(player)

    assert phase_of(player, "if: runs(guests[0])") == "skipped", str(player)


def test_condition_on_a_dead_node_stops_the_run(tmp_path: Path) -> None:
    player = replicated_cluster(tmp_path)
    player.lose("pve02")

    assert phase_of(player, f"if: inactive(nodes[1], '{UNIT}')") == "refused", str(player)
    assert "could not check whether" in str(player)


def stop_corosync(world: World) -> None:
    world["pve01"].corosync = "stopped"


def isolate(world: World) -> None:
    world["pve01"].partition = 1


def time_out(*sources: str) -> Callable[[World], object]:
    return lambda world: world["pve01"].overrides.update(dict.fromkeys(sources, (124, "", "")))


CLUSTERS: dict[str, Callable[[World], object]] = {
    "healthy": lambda _: None,
    "pve03 is down": lambda world: world.kill("pve03"),
    "isolated": isolate,
    "isolated, pmxcfs hangs": lambda world: (isolate(world), time_out("pmxcfs")(world)),
    "pmxcfs hangs": time_out("pmxcfs"),
    "corosync is stopped": stop_corosync,
    "corosync hangs": time_out("quorum", "links"),
    "nodelist is unread": time_out("conf-local", "conf-cluster"),
}
MET, NOT_MET, UNKNOWN = "met", "not met", "unknown"


def answer(world: World, conditions: Iterable[Condition]) -> str:
    (condition,) = conditions
    world.listed = [condition.test.node]
    try:
        return MET if is_met(condition, world.facts(BASE, *sections_for([condition]))) else NOT_MET
    except Unread:
        return UNKNOWN


FIRST, THIRD = NodeValue("pve01", "pve01"), NodeValue("pve03", "pve03")
THIRD.others = [FIRST]


@pytest.mark.parametrize(
    ("state", "name", "node", "expected"),
    [
        ("healthy", "quorum", FIRST, MET),
        ("isolated", "quorum", FIRST, NOT_MET),
        ("isolated, pmxcfs hangs", "quorum", FIRST, NOT_MET),
        ("pmxcfs hangs", "quorum", FIRST, UNKNOWN),
        ("corosync hangs", "quorum", FIRST, UNKNOWN),
        ("healthy", "no_quorum", FIRST, NOT_MET),
        ("isolated", "no_quorum", FIRST, MET),
        ("corosync is stopped", "no_quorum", FIRST, UNKNOWN),
        ("healthy", "linked", FIRST, MET),
        ("pve03 is down", "linked", FIRST, NOT_MET),
        ("corosync hangs", "linked", FIRST, UNKNOWN),
        ("healthy", "member", THIRD, MET),
        ("pve03 is down", "member", THIRD, NOT_MET),
        ("corosync is stopped", "member", THIRD, UNKNOWN),
        ("healthy", "gone", THIRD, NOT_MET),
        ("pve03 is down", "gone", THIRD, MET),
        ("healthy", "gone", NodeValue("removed", "removed", others=[FIRST]), MET),
        ("corosync is stopped", "gone", THIRD, UNKNOWN),
        ("nodelist is unread", "gone", THIRD, UNKNOWN),
        ("healthy", "quorum_without", THIRD, MET),
        ("pve03 is down", "quorum_without", NodeValue("pve02", "pve02", others=[FIRST]), NOT_MET),
        ("nodelist is unread", "quorum_without", THIRD, UNKNOWN),
    ],
)
def test_corosync_condition_follows_the_view_of_its_node(state: str, name: str, node: NodeValue, expected: str) -> None:
    CLUSTERS[state](world := World())

    assert answer(world, getattr(Conditions(str), name)(node)) == expected


@pytest.mark.parametrize(("is_protected", "is_read"), [(False, True), (True, True), (True, False)])
def test_protection_conditions_are_met_only_if_the_settings_were_read(is_protected: bool, is_read: bool) -> None:
    world = with_a_recovered_guest(job_disabled=is_protected, failback=int(not is_protected))
    if not is_read:
        time_out("pmxcfs")(world)
    guest, conditions = GuestValue("300", THIRD), Conditions(str)
    job = JobValue("300-0", guest, FIRST)

    answers = {
        answer(world, conditions.replication_disabled(job, FIRST)),
        answer(world, conditions.failback_disabled(guest, FIRST)),
    }

    assert answers == {UNKNOWN if not is_read else MET if is_protected else NOT_MET}


@pytest.mark.parametrize(
    ("owner", "state", "expected"),
    [
        ("pve03", "healthy", [MET, NOT_MET]),
        ("pve02", "healthy", [NOT_MET, MET]),
        ("pve02", "pmxcfs hangs", [UNKNOWN] * 2),
    ],
)
def test_peer_answers_whether_guests_have_left_a_node(owner: str, state: str, expected: list[str]) -> None:
    CLUSTERS[state](world := World())
    world.vm(300, owner, "")
    guest, conditions = GuestValue("300", THIRD), Conditions(str)

    assert [answer(world, ask(guest, THIRD)) for ask in (conditions.any_located, conditions.moved_off)] == expected


@pytest.mark.parametrize(
    ("line", "question"),
    [
        ("corosync-quorumtool -s | grep -q '^Quorate: *No'", ("no_quorum",)),
        (
            "corosync-quorumtool -l | grep -qE ' pve01( |$)' && ! corosync-quorumtool -l | grep -qE ' pve03( |$)'",
            ("gone", "pve03"),
        ),
        ("corosync-quorumtool -l | grep -qE ' pve03( |$)'", ()),
    ],
)
def test_only_the_outage_tests_of_an_older_journal_become_questions(line: str, question: tuple[str, ...]) -> None:
    assert with_outage_question(Condition("", NativeCommand("pve01", "pve01", line))).question == question
