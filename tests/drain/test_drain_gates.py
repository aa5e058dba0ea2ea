"""A drain with each of its gates left out: then, and only then, a step acts that must not."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from pvefleet.drain.drain_node import Drain
from pvefleet.drain.reboot_nodes import Reboot
from pvefleet.drain.shutdown_node import Shutdown
from pvefleet.engine import runs
from tests.support.boot_answers import MISSING_DISK
from tests.support.drain_stage import CONF, DrainStage, cluster
from tests.support.gates import name_of
from tests.support.pending_imports import add_import
from tests.support.scenarios.corosync_set_totem import another_ring
from tests.support.scenarios.engine_gates import planned, without

RUN = "20261121-032104-0001"


def staged(folder: Path) -> DrainStage:
    """Besides the usual guests two that cannot leave, one of them under HA, and one with an ISO."""
    stage = cluster(folder)
    for vmid in (105, 106):
        stage.cluster.vm(vmid, "pve02", f"{CONF.format(vmid)}hostpci0: 0000:01:00.0\n", status="running")
    stage.cluster.add("vm:106", "pve02")
    stage.cluster.vm(107, "pve02", f"{CONF.format(107)}ide2: local:iso/a.iso,media=cdrom\n", status="running")
    return stage


def read_only(stage: DrainStage) -> None:
    stage.world["pve01"].pmxcfs = stage.world["pve02"].pmxcfs = "read-only"


def disarmed(stage: DrainStage) -> None:
    stage.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}


def runs_already(vmid: int) -> Callable[[DrainStage], object]:
    task = f"task guest-{vmid}\nunit active\nsaid\n"
    return lambda stage: stage.world["pve02"].overrides.update({"detached-tasks": (0, task, "")})


def on(name: str, change: Callable[[Any], object]) -> Callable[[DrainStage], object]:
    return lambda stage: change(stage.world[name])


def replicating(stage: DrainStage) -> None:
    stage.cluster.syncing["pve02"] = {100}


def migrating(stage: DrainStage) -> None:
    stage.manager["service_status"]["vm:106"] = {"node": "pve02", "state": "migrate", "target": "pve01", "uid": "uid"}


def managed_again(stage: DrainStage) -> None:
    stage.cluster.obey(["ha-manager", "set", "vm:106", "--state", "started"])


def started_again(stage: DrainStage) -> None:
    stage.world["pve02"].vms[106] = "running"


BREAKS: dict[str, dict[str, Callable[[DrainStage], object]]] = {
    "maintenance/pve02": {
        "crm_accepts_commands": disarmed,
        "is_pmxcfs_writable": read_only,
        "no_stale_import_on_targets": on("pve01", lambda node: node.processes or add_import(node, 103)),
    },
    "ignore/106": {
        "is_ha_not_disarmed": disarmed,
        "is_pmxcfs_writable": read_only,
        "resource_accepts_commands": migrating,
    },
    "shutdown/106": {"is_not_running": runs_already(106), "is_ignored_by_ha": managed_again},
    "stop/106": {"is_ha_not_disarmed": disarmed, "is_pmxcfs_writable": read_only, "does_not_run": started_again},
    "stop/105": {"is_not_running": runs_already(105)},
    "eject/107": {"is_pmxcfs_writable": read_only},
    "move/100": {
        "is_free_to_change": replicating,
        "is_not_running": runs_already(100),
        "does_not_run": on("pve01", lambda node: node.ghosts.add(100)),
        "no_stale_import": on("pve01", lambda node: node.processes or add_import(node, 100)),
        "accepts_guests": lambda stage: stage.cluster.maintenance("pve01"),
        "still_fits": on("pve01", lambda node: setattr(node, "memory", 2**20)),
    },
}
AFTER = {"shutdown/106": "ignore/106", "stop/106": "shutdown/106"}
"""Steps whose gates can be broken only after an earlier step is done."""
COVERED = {"move/100": {"is_quorate_and_owners_agree"}, "stop/106": {"still_owns"}}
"""Gates that no world breaks alone: another one sees the same."""
DRAIN = Drain("pve02", stop_rest=True, eject=True)


def test_every_gate_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    plan = planned(staged(tmp_path).process("one"), DRAIN)
    steps = {step.id: step for lane in plan.lanes for step in lane.steps if step.gate}

    assert {step: {name_of(check) for check in steps[step].gate} for step in BREAKS} == {
        step: set(gates) | COVERED.get(step, set()) for step, gates in BREAKS.items()
    }


@pytest.mark.sweep
@pytest.mark.parametrize(("step", "gate"), [(step, gate) for step, gates in BREAKS.items() for gate in gates])
def test_without_this_gate_it_would_have_gone_on(tmp_path: Path, step: str, gate: str) -> None:
    for dropped in ("", gate):
        # With a step before it that has the same gates, it would not come to its own.
        fresh = cluster if step == "maintenance/pve02" else staged
        stage = fresh(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, without(DRAIN, step, dropped))
        broken: list[int] = []

        def spoil(moment: int, stage: DrainStage = stage, broken: list[int] = broken, process: Any = process) -> None:
            ready = step not in AFTER or any(
                (event.step, event.phase) == (AFTER[step], "done") for event in process.events
            )
            if ready and list(stage.root.glob("nodes/*/pvefleet/runs/*/journal")):
                broken.append(moment)
                BREAKS[step][gate](stage)

        process.at_moment = spoil
        runs.start(plan, process.site(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert broken
        assert (step in acted) is bool(dropped)


def still_there(stage: DrainStage) -> None:
    """HA has a guest there that is none of those that were seen, and does not move it."""
    stage.held.add("vm:199")
    stage.manager["service_status"]["vm:199"] = {"node": "pve02", "state": "started", "uid": "uid199"}


LAST: dict[str, Callable[[DrainStage], object]] = {
    "all_nodes_are_members": lambda stage: another_ring(stage.world),
    "all_links_connected": lambda stage: stage.world.cut.add(("pve03", 1)),
    "cluster_can_spare": lambda stage: setattr(stage.world, "expected", 5),
    "ha_guests_have_left": still_there,
    "guests_as_promised": on("pve01", lambda node: node.vms.update({100: "stopped"})),
    "nothing_runs": on("pve02", lambda node: node.ghosts.add(199)),
    "ceph_can_spare": on("pve02", lambda node: node.overrides.update({"ceph-daemons": (124, "", "")})),
}
"""What keeps a node from going down that has been emptied."""
WATCHED = {
    "can_observe_reboot": on(
        "pve02", lambda node: node.overrides.update({"next-boot": (0, "running 6.14\nhere\n", "")})
    ),
    "has_no_known_boot_failure": lambda stage: MISSING_DISK(stage.world),
}
"""What does so where it is to come back."""
GOING_DOWN = {"reboot/pve02": Reboot(("pve02",)), "off/pve02": Shutdown("pve02")}


@pytest.mark.parametrize("step", GOING_DOWN)
def test_every_last_gate_has_a_world_that_breaks_it(tmp_path: Path, step: str) -> None:
    steps = {
        one.id: one for lane in planned(cluster(tmp_path).process("one"), GOING_DOWN[step]).lanes for one in lane.steps
    }

    assert {name_of(check) for check in steps[step].gate} == set(LAST if step.startswith("off") else LAST | WATCHED)


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("step", "gate"),
    [*((step, gate) for step in GOING_DOWN for gate in LAST), *(("reboot/pve02", gate) for gate in WATCHED)],
)
def test_without_this_gate_the_node_would_have_gone_down(tmp_path: Path, step: str, gate: str) -> None:
    for dropped in ("", gate):
        stage = cluster(tmp_path / f"without-{dropped or 'nothing'}")
        process = stage.process("one")
        plan = planned(process, without(GOING_DOWN[step], step, dropped))
        before = [one.id for one in plan.lanes[0].steps if one.id.startswith("move/")][-1]

        def spoil(_moment: int, stage: DrainStage = stage, process: Any = process, before: str = before) -> None:
            if any(event.step == before and event.phase == "done" for event in process.events):
                (LAST | WATCHED)[gate](stage)

        process.at_moment = spoil
        runs.start(plan, process.site(), RUN)

        acted = {event.step for event in process.events if event.phase == "intent"}
        assert (step in acted) is bool(dropped)
