"""lost-node is started at each stage of a rescue, and is followed by its last lines to the guests at home."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.runbook_player import RunbookPlayer, replicated_cluster

pytestmark = pytest.mark.slow

GUESTS = (920, 921)
FAIL_OVER = "guest.failover pve02 --off pve02=unplugged --confirm 'pve02 is off, accept data loss'"
WAY_BACK = ["guest.salvage", "guest.failback"]
HA_WAY_BACK = ["guest.salvage", "guest.migrate", "replication.enable"]
Act = Callable[[RunbookPlayer], object]


def typed(line: str) -> Act:
    def run(player: RunbookPlayer) -> None:
        assert player.type(line).exit_code == 0, str(player)

    return run


def move_by_hand(player: RunbookPlayer) -> None:
    for vmid in GUESTS:
        move = f"mv /etc/pve/nodes/pve02/qemu-server/{vmid}.conf /etc/pve/nodes/pve03/qemu-server/"
        assert player.stage.run_script("pve03", ("/bin/sh", "-c", move), "").exit == 0


def wait_for_ha(player: RunbookPlayer) -> None:
    player.wait(300)


def boot(player: RunbookPlayer) -> None:
    player.bring_back("pve02")


def cluster_without_onboot(directory: Path, *, is_ha: bool = False) -> RunbookPlayer:
    player = replicated_cluster(directory, ha=GUESTS) if is_ha else replicated_cluster(directory, *GUESTS)
    for place in map(player.model.place, GUESTS):
        player.model.shared.confs[place] = player.model.shared.confs[place].replace("onboot: 1\n", "")
    return player


def follow_runbook(player: RunbookPlayer) -> list[str]:
    """Run the runbook to its end. Return its changes, and the pauses to unplug, to type "is off" and to repair."""
    events, screen = list[str](), player.type("runbook.run lost-node --set node=pve02 --yes")
    for _ in range(5):
        events += (task for line in player.started if (task := line.split()[0]) not in ("cluster.status", *events[-1:]))
        player.started.clear()
        if screen.exit_code == 0:
            return [event for event in events if event != "replication.status"]
        assert screen.exit_code == 20, str(player)
        (title,) = (title for title, phase in player.phases().items() if phase == "paused")
        if title.startswith("Unplug"):
            events.append("unplug")
        if "--confirm 'pve02 is off" in screen.next_command:
            events.append("is off")
        if title.startswith("Repair"):
            assert [player.model.running_on.get(vmid) for vmid in GUESTS] == ["pve03"] * 2, str(player)
            events.append("repair")
            boot(player)
        screen = player.type(screen.next_command)
    raise AssertionError(f"the runbook does not end\n{player}")


STARTED, NOT_STARTED = typed(FAIL_OVER), typed(f"{FAIL_OVER} --start onboot")
PROTECTED_HA = (
    wait_for_ha,
    typed("ha.set 920,921 --failback no --yes"),
    typed("replication.disable 920-0,921-0 --yes"),
)
STAGES: dict[str, tuple[tuple[Act, ...], list[str]]] = {
    "down": ((), ["unplug", "guest.failover", "is off", "guest.failover", "repair", *WAY_BACK]),
    "failed over": ((NOT_STARTED,), ["guest.start", "replication.disable", "repair", *WAY_BACK]),
    "failed over and running": ((STARTED,), ["replication.disable", "repair", *WAY_BACK]),
    "half failed over": (
        (typed(f"{FAIL_OVER} --guests 920 --start onboot"),),
        [
            "unplug",
            "guest.failover",
            "is off",
            "guest.failover",
            "guest.start",
            "replication.disable",
            "repair",
            *WAY_BACK,
        ],
    ),
    "moved by hand": (
        (move_by_hand,),
        ["unplug", "guest.start", "is off", "guest.start", "replication.disable", "repair", *WAY_BACK],
    ),
    "back before the start": ((NOT_STARTED, boot), ["guest.start", *WAY_BACK]),
    "back": ((STARTED, boot), WAY_BACK),
    "saved": ((STARTED, boot, typed("guest.salvage pve02 --yes")), ["guest.failback"]),
    "saved before the start": (
        (NOT_STARTED, boot, typed("guest.salvage pve02 --yes")),
        ["guest.start", *WAY_BACK],
    ),
    "HA has recovered": (
        (wait_for_ha,),
        ["unplug", "replication.disable", "ha.set", "repair", *HA_WAY_BACK, "ha.set"],
    ),
    "HA has recovered, back": ((*PROTECTED_HA, wait_for_ha, boot), HA_WAY_BACK),
}


@pytest.mark.parametrize("stage", STAGES)
def test_lost_node_runs_only_the_remaining_steps(stage: str, tmp_path: Path) -> None:
    earlier_actions, expected = STAGES[stage]
    player = cluster_without_onboot(tmp_path, is_ha=stage.startswith("HA"))
    player.lose("pve02")
    for act in earlier_actions:
        act(player)

    assert follow_runbook(player) == expected, str(player)

    assert [player.model.running_on.get(vmid) for vmid in GUESTS] == ["pve02"] * 2
    assert [job.id for job in player.model.replication_jobs.values() if job.is_disabled] == []
    assert sum("salvage-" in name for name in player.model.pools.volumes["pve02"]) == len(GUESTS)


def test_lost_node_starts_no_guest_that_was_moved_by_hand_if_start_is_none(tmp_path: Path) -> None:
    player = cluster_without_onboot(tmp_path)
    player.lose("pve02")
    move_by_hand(player)

    screen = player.type(player.type("runbook.run lost-node --set start=none --yes").next_command)

    assert (player.phases()["Repair pve02"], player.model.running_on.keys() & GUESTS) == ("paused", set())
    assert "unless you started them: 920, 921." in " ".join(screen.text.split())


def test_lost_node_does_not_start_a_guest_that_was_moved_by_hand_while_its_node_shows_a_sign_of_life(
    tmp_path: Path,
) -> None:
    player = cluster_without_onboot(tmp_path)
    player.model["pve02"].partition = 1
    player.wait(60)
    move_by_hand(player)

    unplug = player.type("runbook.run lost-node --set node=pve02 --set start=all --yes")
    player.type(unplug.next_command)
    screen = player.type(f"run.resume {player.runbook_run.header.id} --confirm 'pve02 is off' --yes")

    assert (screen.exit_code, "blocked by GST-E-0042" in screen.text) == (20, True), str(player)
    assert [player.model.nodes_running(vmid) for vmid in GUESTS] == [["pve02"]] * 2, str(player)


@pytest.mark.parametrize(("answer", "running"), [("yes", set(GUESTS)), ("no", set())])
def test_lost_node_with_start_onboot_asks_before_it_starts_moved_guests_without_onboot(
    answer: str, running: set[int], tmp_path: Path
) -> None:
    player = cluster_without_onboot(tmp_path)
    player.lose("pve02")
    NOT_STARTED(player)

    player.type("runbook.run lost-node --set start=onboot --yes")
    phases = player.phases()
    number = list(phases).index("Start the guests that were already moved") + 1
    assert (list(phases.values())[number - 1], player.model.running_on.keys() & GUESTS) == ("paused", set())
    player.type(f"run.resume {player.runbook_run.header.id} --confirm '{number} {answer}' --yes")

    assert (player.phases()["Repair pve02"], player.model.running_on.keys() & GUESTS) == ("paused", running)


def test_runbook_list_offers_lost_node_for_a_node_that_has_returned_without_its_guests(tmp_path: Path) -> None:
    player = cluster_without_onboot(tmp_path)
    player.lose("pve02")
    STARTED(player)
    boot(player)

    assert player.type("runbook.list").next_command == "runbook.run lost-node --set node=pve02", str(player)
