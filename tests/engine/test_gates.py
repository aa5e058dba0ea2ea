"""Every gate around changes of corosync that keeps a step from being taken: without it, the step is taken.

The world is well until just before the step. Steps whose own tests do this are not in the table.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from pvefleet.corosync.restart_corosync import RestartCorosync
from pvefleet.corosync.test_link import TestLink as LinkTest
from pvefleet.engine import runs
from pvefleet.expected_votes.procedure import RestoreExpectedVotes
from tests.support.gates import name_of
from tests.support.scenarios import corosync_change_links as linking
from tests.support.scenarios import corosync_set_totem as setting
from tests.support.scenarios import corosync_test_link as testing
from tests.support.scenarios import disarmed_ha as disarming
from tests.support.scenarios import evidence_expected_votes as expecting
from tests.support.scenarios.engine_gates import Break, Place, begun, planned, without
from tests.support.stage import Killed, Stage
from tests.support.takeover import take_up
from tests.support.world import World


def pushed(world: World, source: str, answer: tuple[int, str, str], *names: str) -> None:
    for name in names or tuple(world.nodes):
        world[name].overrides[source] = answer


def another_ring(stage: Stage) -> None:
    setting.another_ring(stage.world)


def unread(stage: Stage) -> None:
    pushed(stage.world, "ha-files", (3, "", "cannot be read"))


def busy(stage: Stage) -> None:
    pushed(stage.world, "ha-files", setting.recovering())


def read_only(stage: Stage) -> None:
    stage.world["pve03"].pmxcfs = "read-only"


def link_down(stage: Stage) -> None:
    stage.world.cut.add(("pve03", 1))


def full(stage: Stage) -> None:
    pushed(stage.world, "corosync-room", (0, "4096\n", ""), "pve03")


def other_version(stage: Stage) -> None:
    stage.world["pve03"].config_version = 2


def fires(stage: Any) -> None:
    (stage.node("pve03") / "units" / "pvefleet-fallback.service").touch()


def rewritten(stage: Any) -> None:
    for path in (stage.record, *(stage.own(name) for name in stage.world.nodes)):
        path.write_text(path.read_text() + "# somebody was here\n")


def refused_by_corosync(stage: Any) -> None:
    (stage.node("pve03") / "pvefleet" / "fallback" / "test").write_text("parse error\n")


def armed(stage: Stage) -> None:
    pushed(stage.world, "ha-watchdog", (0, "armed\nSoftware Watchdog\n", ""), "pve01")


def left_out(stage: Stage) -> None:
    """pve03 runs and reaches everybody, and is not yet a member again."""
    others = ("pve01", "pve02")
    for name in stage.world.nodes:
        gone = others if name == "pve03" else ("pve03",)
        code, text, said = stage.world._quorum(stage.world[name])
        rows = [line for line in text.splitlines() if line.split()[3:4] not in [[one] for one in gone]]
        text = "\n".join(rows).replace("Nodes:            3", f"Nodes:            {3 - len(gone)}")
        pushed(stage.world, "quorum", (code, f"{text}\n", said), name)


def away(stage: Stage) -> None:
    stage.world.kill("pve03")


CALM: dict[str, Break] = {
    "all_nodes_are_members": another_ring,
    "all_run_same_config": other_version,
    "conf_is_written": rewritten,
    "links_are_connected": link_down,
    "pmxcfs_writable_on_all": read_only,
    "is_ha_settled": unread,
    "no_resource_in_transition": busy,
}


def disarmed(folder: Path) -> Stage:
    return disarming.staged(folder)


def link_staged(folder: Path) -> Stage:
    return linking.staged(folder, linking.CHANGES["remove"])


def fewer_expected(folder: Path) -> Stage:
    stage = Stage(folder, World(3), expecting.votequorum)
    stage.world.expected = 1
    return stage


PLACES: dict[str, tuple[Place, dict[str, Break]]] = {
    "stage": (
        Place(setting.SET, setting.staged, "", "stage/", ("all_nodes_responded",)),
        {**CALM, "no_rollback_running": fires, "disk_space_on_all": full},
    ),
    "arm": (
        Place(setting.SET, setting.staged, "stage/", "arm/"),
        {**CALM, "staged_conf_is_valid": refused_by_corosync},
    ),
    "arm for a link": (
        Place(linking.CHANGES["remove"].procedure, link_staged, "stage/", "arm/"),
        # The link that goes may be down: it is removed for that.
        CALM
        | {
            "links_are_connected": lambda stage: stage.world.cut.add(("pve03", 0)),
            "staged_conf_is_valid": refused_by_corosync,
            "watchdogs_allow_change": armed,
        },
    ),
    "cancel": (
        Place(setting.SET, setting.staged, "write/", "cancel/"),
        {
            "all_nodes_are_members": another_ring,
            "all_run_same_config": other_version,
            "pmxcfs_writable_on_all": read_only,
            "_current_links_connected": link_down,
            "no_rollback_running": fires,
        },
    ),
    "drop": (
        Place(LinkTest(testing.LINK, testing.NODE), testing.staged, "", "drop/"),
        testing.BREAKS,
    ),
    "restore": (
        Place(LinkTest(testing.LINK, testing.NODE), testing.staged, "drop/", "restore/"),
        {"all_nodes_responded": away},
    ),
    "disarm": (
        Place(RestartCorosync(disarm_ha=True), disarmed, "", "ha/disarm"),
        {"all_nodes_are_members": another_ring, "is_ha_settled": unread, "no_resource_must_move": busy},
    ),
    "arm again": (
        Place(RestartCorosync(disarm_ha=True), disarmed, "restart/pve01", "ha/arm"),
        {
            "is_safe_to_arm": link_down,
            "is_pmxcfs_writable": lambda stage: setattr(stage.world["pve01"], "pmxcfs", "read-only"),
        },
    ),
    "restore-expected": (
        Place(RestoreExpectedVotes(), fewer_expected, "", "restore-expected"),
        {"all_nodes_online": left_out, "all_run_same_config": other_version, "all_links_connected": link_down},
    ),
}


@pytest.mark.parametrize("name", PLACES)
def test_every_gate_has_a_world_that_breaks_it(tmp_path: Path, name: str) -> None:
    place, breaks = PLACES[name]
    plan = planned(place.staged(tmp_path / "stage").process("one"), place.procedure)
    (step,) = [step for lane in plan.lanes for step in lane.steps if step.id.startswith(place.step)]

    assert {name_of(check) for check in step.gate} == set(breaks) | set(place.covered)


@pytest.mark.sweep
@pytest.mark.parametrize(("name", "gate"), [(name, gate) for name, (_, breaks) in PLACES.items() for gate in breaks])
def test_only_this_gate_keeps_the_step_from_being_taken(tmp_path: Path, name: str, gate: str) -> None:
    place, breaks = PLACES[name]

    assert not begun(place.staged(tmp_path / "guarded"), place, "", breaks[gate])
    assert begun(place.staged(tmp_path / "careless"), place, gate, breaks[gate])


BACK: dict[str, Break] = {"no_rollback_running": fires, "pmxcfs_writable_on_all": read_only}
"""What keeps an edit from being taken back. A node that is not read cannot say that it takes writes, either."""


def taken_back(folder: Path, gate: str, how: Break) -> bool:
    """Break the world once the edit is made and its process dead, and return whether it was begun to be taken back."""
    stage = setting.staged(folder)

    def once_written(_moment: int) -> None:
        if setting.token(stage) == "5000":
            raise Killed

    with pytest.raises(Killed):
        setting.start(stage.process("one", at_moment=once_written))
    how(stage)
    stage.mirror()
    process = stage.process("two")
    take_up(process, type(without(setting.SET, "unwrite/", gate)), runs.undo, sweep="undone without a gate")
    return any(event.step.startswith("unwrite/") and event.phase == "intent" for event in process.events)


def test_every_gate_of_taking_an_edit_back_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    plan = planned(setting.staged(tmp_path / "stage").process("one"), setting.SET)
    (write,) = [step for lane in plan.lanes for step in lane.steps if step.id.startswith("write/")]

    assert write.undo is not None
    assert {name_of(check) for check in write.undo.gate} == {*BACK, "all_nodes_responded"}


@pytest.mark.sweep
@pytest.mark.parametrize("gate", BACK)
def test_only_this_gate_keeps_an_edit_from_being_taken_back(tmp_path: Path, gate: str) -> None:
    assert not taken_back(tmp_path / "guarded", "", BACK[gate])
    assert taken_back(tmp_path / "careless", gate, BACK[gate])
