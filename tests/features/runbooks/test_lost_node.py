"""lost-node protects the unreplicated data of every guest that ran on the dead node, and names guests that are off."""

from __future__ import annotations

import json

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.engine.journal_copies import KnownRuns
from pvefleet.facts.agent.black_box import LastGuest, LastSeen
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.guests import owed_program
from pvefleet.features.node_power import power_on_checks
from pvefleet.features.runbooks.filled import FilledStep
from pvefleet.features.runbooks.list_show_print_command import show_runbook
from pvefleet.features.status.command import cluster_status
from tests.support.failover_world import make_failover_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.pools import DATA
from tests.support.in_memory.world import World
from tests.support.owed_stage import make_plain_world
from tests.support.plans import facts_for
from tests.support.rescue_stage import record_failover
from tests.support.runbooks import with_a_recovered_guest


def steps(world: World, *settings: str) -> tuple[FilledStep, ...]:
    return show_runbook(fleet_of(world), "lost-node", settings=("node=pve02", *settings), language="en").runbook.steps


def actions(world: World) -> list[str]:
    """Return the pvefleet commands that follow the power-off, with "repair" in place of the manual step."""
    return [
        action
        for step in steps(world)[2:]
        for action in (["repair"] if step.human else [" ".join(argv) for argv in step.pvefleet])
    ]


def status_warnings(world: World) -> list[str]:
    return [finding.message for finding in cluster_status(fleet_of(world)).findings if finding.code == "REP-W-0027"]


@pytest.mark.slow
def test_lost_node_runbook_protects_unreplicated_data_of_a_guest_that_ha_has_already_recovered() -> None:
    assert actions(with_a_recovered_guest()) == [
        "replication.disable 300-0",
        "ha.set 300 --failback no",
        "repair",
        "guest.salvage pve02",
        "guest.migrate 300 pve02",
        "replication.enable 300-0",
        "ha.set 300 --failback yes",
    ]


def test_lost_node_runbook_commands_suspend_failback_for_an_ha_guest_still_on_the_dead_node() -> None:
    world = make_failover_world()
    world.guest(200, {"pve03": 60})
    world.add("vm:200", "pve02")

    lines = [command.line for step in steps(world) for command in step.native]

    (rename,) = (index for index, line in enumerate(lines) if "zfs rename" in line)
    assert (
        lines.index("ha-manager set vm:200 --failback 0") < rename < lines.index("ha-manager set vm:200 --failback 1")
    )


def test_lost_node_runbook_does_not_enable_failback_that_the_operator_had_disabled() -> None:
    assert not [action for action in actions(with_a_recovered_guest(failback=0)) if action.startswith("ha.set")]


def test_lost_node_runbook_suspends_failback_in_the_ha_group_on_a_cluster_with_groups() -> None:
    world = with_a_recovered_guest(prefers_dead_node=False, group="web")
    world.group("web", "pve02:2,pve03:1")

    assert [action for action in actions(world) if action.startswith("ha.set")] == [
        "ha.set-group web --failback no",
        "ha.set-group web --failback yes",
    ]


@pytest.mark.parametrize("synced", [900, None])
def test_lost_node_runbook_ignores_a_guest_that_only_replicates_to_the_dead_node(synced: int | None) -> None:
    world = make_failover_world()
    world.job("100-0", "pve02", on="pve01", synced=synced, tried=60, fails=1)

    assert (actions(world), status_warnings(world)) == (["repair"], [])


@pytest.mark.parametrize(
    ("prefers_dead_node", "job_disabled", "failback", "overwrites"),
    [(False, False, 1, True), (True, True, 1, True), (True, True, 0, False), (False, True, 1, False)],
)
def test_status_and_power_on_warn_if_powering_on_a_node_would_overwrite_unreplicated_data(
    failback: int, *, prefers_dead_node: bool, job_disabled: bool, overwrites: bool
) -> None:
    world = with_a_recovered_guest(prefers_dead_node=prefers_dead_node, job_disabled=job_disabled, failback=failback)
    entry = fleet_of(world).entries[1]

    refusals = power_on_checks.power_on_findings(world.facts(*power_on_checks.READS), entry, KnownRuns((), (), (), ()))

    assert ("FOV-W-0020" in [finding.code for finding in refusals]) is overwrites
    assert (
        status_warnings(world) == ["powering on pve02 would overwrite the unreplicated data of guest 300"] * overwrites
    )


def record_in_black_box(world: World, *guests: LastGuest, age: int = 700) -> None:
    world["pve01"].overrides["agent"] = (0, f"0.2.0 {int(NOW)}\n", "")
    world["pve01"].overrides["last-seen"] = (0, LastSeen("pve02", NOW - age, "", guests).line, "")


def test_status_uses_the_black_box_to_identify_a_recovered_guest_if_the_job_state_is_unreadable() -> None:
    world = with_a_recovered_guest()
    world["pve03"].overrides["replication-state"] = (124, "", "")
    assert status_warnings(world) == []

    record_in_black_box(world, LastGuest(300, "db", "running", ()))

    assert len(status_warnings(world)) == 1


@pytest.mark.parametrize("language", ["en", "fr"])
def test_lost_node_runbook_starts_guests_recorded_as_running_and_asks_about_unrecorded_ones_without_onboot(
    language: str,
) -> None:
    world = make_failover_world()
    for vmid, onboot in ((200, 1), (201, 0), (202, 0), (203, 1), (204, 0)):
        world.guest(vmid, {"pve03": 60}, f"onboot: {onboot}\n")
    awaited = LastGuest(202, "", "stopped", (), awaited_since=NOW - 2000)
    record_in_black_box(world, LastGuest(200, "", "stopped", ()), LastGuest(201, "", "running", ()), awaited)
    settings = ("node=pve02", "start=was-running")

    shown = show_runbook(fleet_of(world), "lost-node", settings=settings, language=language).runbook.steps

    (failover,) = (step for step in shown if any("guest.failover" in argv for argv in step.pvefleet))
    (question_step,) = (step for step in shown if step.ask)
    assert "was-running" in failover.pvefleet[0]
    assert [str(line)[-3:] for line in failover.native if "qm start" in str(line)] == ["201", "202", "203"]
    assert str(question_step.native[0]).endswith("qm start 204")


@pytest.mark.slow
def test_lost_node_runbook_with_start_onboot_asks_before_starting_each_guest_that_may_have_been_running() -> None:
    world = make_failover_world()
    for vmid, option in ((200, "onboot: 1\n"), (201, "name: db\n"), (202, "name: old\n")):
        world.guest(vmid, {"pve03": 60}, option)
    record_in_black_box(world, LastGuest(202, "old", "stopped", ()))

    (start,) = (step for step in steps(world, "start=onboot") if step.ask)
    (repair,) = (step for step in steps(world, "start=onboot") if step.title.startswith("Repair"))

    assert str(start.native[0]) == "pve03# qm start 201"
    assert "off, unless you started them: 201, 202." in repair.prose[0]
    assert not [step for step in (*steps(world), *steps(world, "start=all")) if step.ask]


def test_the_native_commands_of_lost_node_start_what_the_failover_starts() -> None:
    world = make_failover_world()
    for vmid, option in ((200, "name: db\n"), (201, "lock: suspended\n")):
        world.guest(vmid, {"pve03": 60}, option)

    (move,) = (step for step in steps(world) if step.title.startswith("Move the non-HA guests to other"))

    assert [str(line) for line in move.native if " start " in str(line)] == ["pve03# qm start 200"]


def native_starts(world: World, *settings: str) -> list[str]:
    return [str(line) for step in steps(world, *settings) for line in step.native if " qm start " in f" {line.line}"]


@pytest.mark.parametrize("start", ["unless-stopped", "onboot", "all"])
def test_lost_node_does_not_start_a_guest_whose_rollback_was_interrupted(start: str) -> None:
    world = make_failover_world()
    for vmid, option in ((200, "onboot: 1\n"), (201, "onboot: 1\nlock: rollback\n")):
        world.guest(vmid, {"pve03": 60}, option)

    assert native_starts(world, f"start={start}") == ["pve03# qm start 200"]


def test_lost_node_starts_a_guest_that_only_an_outdated_black_box_shows_as_stopped() -> None:
    world = make_failover_world()
    world.guest(200, {"pve03": 60})
    record_in_black_box(world, LastGuest(200, "", "stopped", ()), age=86400)

    assert native_starts(world) == ["pve03# qm start 200"]


@pytest.mark.parametrize(("start", "is_moved"), [("unless-stopped", False), ("none", True)])
def test_lost_node_needs_memory_only_for_the_guests_that_it_starts(start: str, *, is_moved: bool) -> None:
    world = make_failover_world()
    world.guest(200, {"pve03": 60}, "memory: 4000000\n")

    assert (
        any(argv[0] == "guest.failover" for step in steps(world, f"start={start}") for argv in step.pvefleet)
        is is_moved
    )


def test_lost_node_refuses_an_unknown_start_policy_before_any_step() -> None:
    with pytest.raises(UsageError, match="invalid start policy 'running'"):
        steps(make_failover_world(), "start=running")


def test_lost_node_runbook_verifies_after_the_failback_that_each_guest_config_is_back_on_the_node() -> None:
    world = make_failover_world()
    world.guest(200, {"pve03": 60})

    assert [str(check.test) for check in steps(world)[-1].after] == ["pve02# ls /etc/pve/local/qemu-server/200.conf"]


def with_returned_node() -> World:
    """Return a cluster in which pve02 is online again.

    HA has recovered CT 301 from pve02, where the container wrote 4 KiB after the last replication.
    """
    world = make_failover_world()
    world["pve02"].unreachable, world["pve02"].corosync = None, "running"
    world.ct(301, "pve03", "rootfs: local-zfs:subvol-301-disk-0,size=4G\n", status="running")
    world.job("301-0", "pve02", on="pve03", synced=None, tried=60, fails=1, exists=False)
    world.pools.snapshot("subvol-301-disk-0", f"__replicate_301-0_{int(NOW) - 900}__", 900, "pve02", "pve03")
    old_volume = world.pools.volume("pve02", "subvol-301-disk-0", written=4096)
    old_volume.size = None
    return world


def test_salvage_keeps_a_small_unreplicated_write_of_a_recovered_container_with_an_enabled_job() -> None:
    volumes = Salvage("pve02").premise(facts_for(Salvage("pve02"), with_returned_node())).volumes

    assert [volume.dataset for volume in volumes] == [f"{DATA}/subvol-301-disk-0"]


@pytest.mark.parametrize("source", ["replication-cfg", "replication-storages", "guest-configs"])
def test_guest_salvage_is_refused_if_reading_the_replication_storage_or_guest_config_times_out(source: str) -> None:
    world = with_returned_node()
    for node in world.nodes.values():
        node.overrides[source] = (124, "", "")

    with pytest.raises(Refused, match=r"could not be read"):
        Salvage("pve02").premise(facts_for(Salvage("pve02"), world))


def test_lost_node_runbook_fails_back_a_guest_on_shared_storage_that_was_already_failed_over() -> None:
    world = make_plain_world()
    world.kill("pve02")
    record_failover(world)

    (failback,) = (action for action in actions(world) if action.startswith("guest.failback"))

    assert "103" in failback.rpartition(" ")[2].split(",")


def test_lost_node_salvages_the_old_volumes_of_a_restored_guest_before_its_failback() -> None:
    world = make_plain_world()
    world.kill("pve02")
    record_failover(world)
    record = json.loads(world.shared.files[owed_program.RECORD])
    record["guests"]["103"]["volumes"] = ["local-lvm:vm-103-disk-0"]
    world.shared.files[owed_program.RECORD] = json.dumps(record)

    assert [action.split()[0] for action in actions(world)][-3:] == ["repair", "guest.salvage", "guest.failback"]
