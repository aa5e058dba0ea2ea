"""Writing corosync.conf in memory: fallback first, one rename, proof, cancel; killed, refused, changed, taken back."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.cluster.timers import are_link_timers_current
from pvefleet.core.errors import Refused
from pvefleet.corosync.set_totem import SetTotem
from pvefleet.corosync.write_conf import ConfChangePremise
from pvefleet.engine import runs
from pvefleet.engine.procedure import Lane
from tests.support import branches, takeover
from tests.support.conf_stage import ConfStage
from tests.support.gates import name_of
from tests.support.scenarios.corosync_set_totem import (
    RUN,
    SET,
    another_ring,
    planned,
    recovering,
    staged,
    start,
    token,
    versions,
)
from tests.support.stage import Killed, Process
from tests.support.world import World


def take_up(
    process: Process, how: Callable[..., RunReport] = runs.resume, *, sweep: str = "resumed"
) -> RunReport | None:
    return takeover.take_up(process, SetTotem, how, sweep=sweep)


@pytest.mark.slow
def test_it_is_written_everywhere_and_nothing_is_left_behind(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE
    assert token(stage) == "5000"
    assert versions(stage) == {4}
    assert stage.left_behind() == []


@pytest.mark.slow
def test_link_timers_follow_the_token_by_a_second_reload_and_nothing_else_takes_one(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    start(stage.process("one"))
    assert are_link_timers_current(stage.process("two").site().observe(SET.reads)).met
    assert [name for name, line in stage.asked if line == "corosync-cfgtool -R"] == ["pve01"]

    start(stage.process("two"), "20261121-032104-0002", SetTotem(("join=60",)))
    assert sum(line == "corosync-cfgtool -R" for _, line in stage.asked) == 1


def test_the_plan_shows_what_changes_in_the_file(tmp_path: Path) -> None:
    report = planned(staged(tmp_path / "stage").process("one")).report

    assert "+  token: 5000" in report.diff
    assert "-  config_version: 3" in report.diff
    assert report.refusals == ()


@pytest.mark.slow
def test_a_setting_that_waits_for_a_restart_offers_it(tmp_path: Path) -> None:
    process = staged(tmp_path / "stage").process("one")

    report = runs.start(planned(process, SetTotem(("netmtu=1400",))), process.site(), RUN)

    said = "Restart corosync on one node at a time to apply netmtu=1400."
    assert report.next == (said, "fab cluster.restart-corosync")
    assert report.next_command == "fab cluster.restart-corosync"


def sweep(folder: Path, check: Callable[[ConfStage, int], None]) -> None:
    """Kill the change at the moments of an undisturbed one, and let *check* go on from there."""
    assert branches.sweep(folder, staged, start, check) > 50


def resumed(stage: ConfStage, moment: int) -> None:
    begun = take_up(stage.process("two"))
    if begun is None:
        assert (token(stage) == "5000") == (versions(stage) == {4}), moment
        return
    assert begun.state is RunState.DONE, (moment, begun.steps)
    assert token(stage) == "5000", moment
    assert versions(stage) == {4}, moment
    assert stage.left_behind() == [], moment


def undone(stage: ConfStage, moment: int) -> None:
    begun = take_up(stage.process("two"), runs.undo, sweep="undone")
    if begun is not None:
        assert begun.state is RunState.UNDONE, (moment, begun.steps)
        assert token(stage) is None, moment
        assert len(versions(stage)) == 1, moment
        assert stage.left_behind() == [], moment


@pytest.mark.sweep
def test_killed_at_any_moment_and_resumed_elsewhere_it_ends_as_if_undisturbed(tmp_path: Path) -> None:
    sweep(tmp_path, resumed)


def test_nodes_with_different_versions_of_corosync_refuse_until_that_is_accepted(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.world["pve02"].overrides["corosync-version"] = (0, "Corosync Cluster Engine, version '3.1.7'\n", "")

    refusals = planned(stage.process("one")).report.refusals

    assert [one.split(":")[0] for one in refusals] == ["EDT-E-0016"]


@pytest.mark.sweep
def test_killed_at_any_moment_and_undone_elsewhere_it_is_as_it_was(tmp_path: Path) -> None:
    sweep(tmp_path, undone)


@pytest.mark.slow
def test_undone_after_the_edit_the_old_values_are_back_under_a_higher_version(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    written_at: list[int] = []

    def note_the_edit(moment: int) -> None:
        if token(stage) == "5000" and not written_at:
            written_at.append(moment)
            raise Killed

    with pytest.raises(Killed):
        start(stage.process("one", at_moment=note_the_edit))

    report = take_up(stage.process("two"), runs.undo, sweep="undone")

    assert report is not None
    assert report.state is RunState.UNDONE, report.steps
    assert "corosync-cfgtool -R" in report.next[0], "link timers follow the token that is back one reload late"
    assert token(stage) is None
    assert versions(stage) == {5}
    assert stage.left_behind() == []


@pytest.mark.slow
def test_what_the_fallback_has_put_back_can_only_be_undone_and_the_operator_is_told(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    (edit,) = planned(stage.process("one")).premise.edits

    def once_written(_moment: int) -> None:
        if token(stage) == "5000":
            raise Killed

    with pytest.raises(Killed):
        start(stage.process("one", at_moment=once_written))
    # Nobody came back in time, and one node had not got the new file.
    stage.pass_time(60)
    for path in (stage.record, *(stage.own(name) for name in stage.world.nodes)):
        path.write_text(edit.revert)
    for path in (*stage.root.glob("nodes/*/pvefleet/fallback"), *stage.root.glob("nodes/*/systemd/*")):
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    for path in stage.root.glob("nodes/*/units/*"):
        path.unlink()
    stage._reloaded(edit.version + 1)
    stage.mirror()

    stopped = take_up(stage.process("two"))
    assert stopped is not None
    assert stopped.state is RunState.STOPPED, stopped.steps
    assert "the automatic rollback restored the previous corosync.conf as version 5" in stopped.steps[0].why

    back = take_up(stage.process("three"), runs.undo, sweep="undone")
    assert back is not None
    assert back.state is RunState.UNDONE, back.steps
    assert versions(stage) == {5}
    assert start(stage.process("four"), "20261121-040000-0002").state is RunState.DONE
    assert token(stage) == "5000"


@pytest.mark.slow
def test_cleaned_before_the_edit_nothing_but_the_old_configuration_is_left(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    def once_armed(_moment: int) -> None:
        if len(list(stage.root.glob("nodes/*/pvefleet/fallback/deadline"))) == 3:
            raise Killed

    with pytest.raises(Killed):
        start(stage.process("one", at_moment=once_armed))
    report = take_up(stage.process("two"), runs.clean, sweep="cleaned")

    assert report is not None
    assert report.state is RunState.CLEANED, report.steps
    assert versions(stage) == {3}
    assert stage.left_behind() == []


def test_what_one_corosync_would_refuse_is_never_written(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", broken=("pve02",))

    report = start(stage.process("one"))

    assert report.state is RunState.STOPPED
    assert versions(stage) == {3}
    assert "corosync on pve02 would reject the new configuration: parse error" in report.steps[1].why


def test_nothing_is_written_where_somebody_else_was_faster(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")
    plan = planned(process)
    for path in (stage.record, *(stage.own(name) for name in stage.world.nodes)):
        path.write_text(path.read_text().replace("config_version: 3", "config_version: 7"))
    stage._reloaded(7)

    with pytest.raises(Refused, match="has changed since the plan"):
        runs.start(plan, process.site(), RUN)

    assert versions(stage) == {7}
    assert stage.left_behind() == []


def test_a_fallback_of_another_change_refuses(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    folder = stage.node("pve03") / "pvefleet" / "fallback"
    folder.mkdir()
    (folder / "plan").write_text("version 9\n")
    (folder / "deadline").write_text("9999999999\n")
    (stage.node("pve03") / "units" / "pvefleet-fallback.timer").touch()
    stage.mirror()

    assert planned(stage.process("one")).report.refusals == ("CHG-E-0002:pve03",)


@dataclass(frozen=True, slots=True)
class Without(SetTotem):
    """The procedure with one gate of its writing step left out."""

    dropped: str = ""

    def lanes(self, premise: ConfChangePremise) -> Iterator[Lane]:
        for lane in SetTotem(self.settings, self.accepted).lanes(premise):
            yield Lane(
                tuple(
                    replace(step, gate=tuple(one for one in step.gate if name_of(one) != self.dropped))
                    if step.id.startswith("write/")
                    else step
                    for step in lane.steps
                )
            )


BREAKS: dict[str, Callable[[World], object]] = {
    "all_nodes_are_members": another_ring,
    "links_are_connected": lambda world: world.cut.add(("pve03", 1)),
    "all_run_same_config": lambda world: setattr(world["pve03"], "config_version", 2),
    "pmxcfs_writable_on_all": lambda world: setattr(world["pve03"], "pmxcfs", "read-only"),
    "disk_space_on_all": lambda world: world["pve03"].overrides.update({"corosync-room": (0, "4096\n", "")}),
    "is_ha_settled": lambda world: [
        node.overrides.update({"ha-files": (3, "", "cannot be read")}) for node in world.nodes.values()
    ],
    "no_resource_in_transition": lambda world: [
        node.overrides.update({"ha-files": recovering()}) for node in world.nodes.values()
    ],
}
UNNOTICED = {"disk_space_on_all", "no_resource_in_transition"}
"""In memory a full disk takes everything, and HA does not mind a reload: nothing but these gates knows of it."""
TWICE_GUARDED = {"conf_is_written", "rollback_is_armed"}
"""The script that writes looks at these once more, with the lock held."""


def test_every_gate_of_the_writing_step_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    plan = planned(staged(tmp_path / "stage").process("one"))
    (write,) = [step for step in plan.lanes[0].steps if step.id.startswith("write/")]

    assert {name_of(check) for check in write.gate} == set(BREAKS) | TWICE_GUARDED


@pytest.mark.sweep
@pytest.mark.parametrize("gate", BREAKS)
def test_without_this_gate_the_file_would_have_been_written(tmp_path: Path, gate: str) -> None:
    """The world is well until every fallback is set, and broken before the edit: only the gate stands in between."""
    for dropped in ("", gate):
        stage = staged(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, Without(SET.settings, dropped=dropped))

        def once_armed(_moment: int, stage: ConfStage = stage) -> None:
            journals = [path.read_text() for path in stage.root.glob("nodes/pve03/pvefleet/runs/*/journal")]
            if any('"arm/4","phase":"done"' in text for text in journals):
                BREAKS[gate](stage.world)
                stage.mirror()

        process.at_moment = once_armed
        report = runs.start(plan, process.site(), RUN)

        assert (report.state is RunState.DONE) is (dropped in UNNOTICED)
        assert (token(stage) == "5000") is bool(dropped), (dropped, report.steps)


@pytest.mark.slow
def test_what_the_writing_script_refuses_by_itself_ends_at_once_and_can_be_taken_up(tmp_path: Path) -> None:
    """Somebody writes between the last look and the lock: nothing was done, and nobody waits for it to show."""
    stage = staged(tmp_path / "stage")
    process = stage.process("one")
    before = stage.record.read_text()

    def once_looked_at(_moment: int) -> None:
        journals = [path.read_text() for path in stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")]
        if any('"write/4","phase":"intent"' in text for text in journals):
            stage.record.write_text(before + "# somebody was here\n")

    process.at_moment = once_looked_at
    report = start(process)

    assert report.state is RunState.STOPPED
    assert report.exit_code == 20
    write = next(step for step in report.steps if step.id == "write/4")
    assert (write.phase, write.why.split(": ")[-1]) == (
        "refused",
        f"{stage.record} has changed since the plan was made",
    )
    assert token(stage) is None

    stage.record.write_text(before)
    resumed = take_up(stage.process("two"))

    assert resumed is not None
    assert resumed.state is RunState.DONE
    assert token(stage) == "5000"
    assert stage.left_behind() == []


@pytest.mark.slow
@pytest.mark.parametrize("behind", ["stage/", "arm/", "write/"])
def test_a_link_that_is_down_for_a_moment_stops_nothing(tmp_path: Path, behind: str) -> None:
    stage = staged(tmp_path / "stage")
    process = stage.process("one")
    down: list[int] = []

    def blink(moment: int) -> None:
        if not down and any(event.step.startswith(behind) and event.phase == "done" for event in process.events):
            down.append(moment)
            stage.world.cut.add(("pve03", 1))
            stage.later(1.0, lambda: stage.world.cut.discard(("pve03", 1)))

    process.at_moment = blink
    report = start(process)

    assert down
    assert report.state is RunState.DONE, report.steps
    assert stage.left_behind() == []
