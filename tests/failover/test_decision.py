"""From what was read to what becomes of a dead node's guests."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from pvefleet.failover.decide import FailoverOptions, StartPolicy, candidate_nodes, decide_failover, left_membership_at
from pvefleet.failover.decision import Decision
from pvefleet.failover.findings import failover_findings, failover_row
from pvefleet.failover.jobs import is_quorum_forced, jobs_to_disable
from pvefleet.findings.failover import (
    DATA_LOSS_EXCEEDS_RPO,
    DEVICE_OF_FAILED_NODE,
    DISK_TIMES_DIFFER,
    HA_NOT_RECOVERING,
)
from tests.support.failover_stage import proof
from tests.support.failover_world import DEAD_FOR, FailoverWorld
from tests.support.world import NOW


@pytest.fixture
def world() -> FailoverWorld:
    return FailoverWorld()


def decided(world: FailoverWorld, *accepted: str, lost: str = "pve02", **wish: object) -> Decision:
    return decide_failover(world.failover(), FailoverOptions(lost, **wish), frozenset(accepted))  # type: ignore[arg-type]


def why(decision: Decision) -> dict[int, str]:
    return {one.vmid: one.why for one in decision.staying}


def test_guests_go_to_their_copies_and_those_without_one_stay(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 120})
    world.guest(101, {"pve01": 300, "pve03": 120}, disks=2)
    world.guest(102, {})
    world.guest(103, {"pve03": 60}, node="pve01")

    found = decided(world)

    assert [(one.vmid, one.target, one.lost, one.start) for one in found.going] == [
        (100, "pve03", 120, True),
        (101, "pve03", 120, True),
    ]
    assert why(found) == {102: "no other node can run the guest"}


def test_a_run_that_was_cut_takes_the_guest_back_to_what_its_disks_have_in_common(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 900}, disks=2)
    world.replicated(100, 0, 10, "pve03")

    (one,) = decided(world).going

    assert (one.lost, one.back) == (900, ("rpool/data/vm-100-disk-0",))


def test_what_a_node_has_written_itself_before_it_was_away_is_not_taken_back_without_a_word(
    world: FailoverWorld,
) -> None:
    """pve03 had the guest, was away, and is back: replication to it is off, and a snapshot keeps its last writes."""
    world.guest(100, {"pve03": 60})
    world.pools.snapshot("vm-100-disk-0", "nightly", 0.0, "pve03")
    assert [one.back for one in decided(world).going] == [("rpool/data/vm-100-disk-0",)], "only somebody's snapshot"

    world.cfg = (world.cfg or "").replace("\ttarget pve03\n", "\ttarget pve03\n\tdisable\n")

    assert why(decided(world)) == {100: "the replica on pve03 was modified after the last replication"}


def test_what_came_after_the_copy_is_named_with_what_mends_it(world: FailoverWorld) -> None:
    snapshots = "[late]\nsnaptime: 1\n\n[early]\nsnaptime: 1\nvmstate: local-zfs:vm-100-state-early\n"
    world.vm(100, "pve02", f"scsi0: local-zfs:vm-100-disk-0,size=8G\n\n{snapshots}")
    world.pools.snapshot("vm-100-disk-0", "early", 5000, "pve03")
    world.replicated(100, 0, 60, "pve03")

    (one,) = decided(world).going

    assert one.stale == (
        "snapshot late was taken after the last replication and is not in the replica; delete it: qm delsnapshot 100 "
        "late --force 1",
        "snapshot early cannot be rolled back because its RAM state is not in the replica; delete it: qm delsnapshot "
        "100 early --force 1",
        "scsi0 was resized after the last replication, and the replica has 4G; update the configuration: qm disk "
        "rescan --vmid 100",
    )


def test_files_that_no_replication_takes_along_are_named_with_what_starts_the_guest_without_them(
    world: FailoverWorld,
) -> None:
    snippets = (
        "hookscript: local:snippets/tell.pl\ncicustom: user=local:snippets/user.yaml,meta=nas:snippets/meta.yaml\n"
    )
    world.guest(100, {"pve03": 1}, f"onboot: 1\n{snippets}")

    missing = "hookscript needs local:snippets/tell.pl, which does not exist on pve03"
    assert why(decided(world)) == {100: missing}

    (guest,) = decided(world, "FOV-W-0028:100").going

    assert guest.start is False
    assert guest.stale == (
        f"{missing}; provide the file on pve03, or remove the option",
        "cicustom needs local:snippets/user.yaml, which does not exist on pve03; "
        "provide the file on pve03, or remove the option",
    )


def test_copies_of_different_moments_and_what_follows_no_guest_are_said(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 900})
    world.guest(101, {"pve03": 60})
    own = "line nodes/pve02/host.fw\t[RULES]\tIN DROP -dest pve02\n"
    mentioned = f"folder pve02\nline jobs.cfg\tvzdump: nightly\tnode pve02\n{own}"
    for name in ("pve01", "pve03"):
        world[name].overrides["mentions"] = (0, mentioned, "")
    facts = replace(world.failover(), proofs=(proof("pve02"),))

    found = {one.code: one for one in failover_findings(facts, FailoverOptions("pve02"))}

    assert found["FOV-I-0015"].message == "the guests' replicas differ in age by up to 840 s"
    assert found["FOV-I-0016"].evidence == ("/etc/pve/jobs.cfg, vzdump: nightly: node pve02",)


def test_disks_on_shared_storage_that_works_there_lose_nothing(world: FailoverWorld) -> None:
    world.vm(100, "pve02", "scsi0: nas:100/vm-100-disk-0.qcow2\nonboot: 1\n")
    inactive = "Name Type Status Total Used Available %\nnas nfs inactive 0 0 0 0%\n"
    for name in ("pve01", "pve03"):
        world[name].overrides["room-storages"] = (0, inactive, "")
    assert why(decided(world)) == {100: "no other node can run the guest"}

    world["pve03"].overrides["room-storages"] = (
        0,
        "Name Type Status Total Used Available %\nnas nfs active 9 1 8 1%\n",
        "",
    )
    (one,) = decided(world).going

    assert (one.target, one.lost, one.moment) == ("pve03", 0, None)


def test_disks_that_go_on_from_different_moments_keep_it_until_that_is_accepted(world: FailoverWorld) -> None:
    """What is on shared storage is as the guest left it, and its other disk two minutes behind."""
    shared = (
        "scsi1: nas:100/vm-100-disk-1.qcow2\nefidisk0: nas:100/vm-100-disk-2.qcow2\nide2: nas:100/vm-100-cloudinit\n"
    )
    world.guest(100, {"pve03": 120}, f"onboot: 1\n{shared}")
    listed = "Name Type Status Total Used Available %\nnas nfs active 9 1 8 1%\n"
    for name in ("pve01", "pve03"):
        world[name].overrides["room-storages"] = (0, listed, "")

    assert why(decided(world)) == {
        100: "the replicated disks lack the last 120 s of writes, but the disks on shared storage (scsi1) are current"
    }
    assert [one.target for one in decided(world, f"{DISK_TIMES_DIFFER}:100").going] == ["pve03"]


def test_what_ha_recovers_at_the_same_time_takes_its_share_of_the_memory(world: FailoverWorld) -> None:
    free = {one.name: one.memory for one in candidate_nodes(world.failover(), FailoverOptions("pve02"))}
    gib = int(free["pve03"] / 2**30) + 1
    world.guest(100, {"pve03": 1}, f"onboot: 1\nmemory: {(gib - 2) * 1024}\n")
    assert [one.vmid for one in decided(world).going] == [100]

    world.guest(101, {"pve03": 1}, "onboot: 1\nmemory: 8192\n")
    world.ha.resources = "vm: 101\n\tstate started\n\n"
    world.ha.manager = {"master_node": "pve01", "node_status": {}, "service_status": {}}

    assert why(decided(world))[100].startswith("not enough capacity on pve03")


def test_what_starts_is_what_would_have_started_with_the_node(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 1})
    world.guest(101, {"pve03": 1}, "onboot: 0\n")

    started = {
        start: {one.vmid for one in decided(world, start=start).going if one.start}
        for start in (StartPolicy.ONBOOT, StartPolicy.ALL, StartPolicy.NONE)
    }

    assert started == {StartPolicy.ONBOOT: {100}, StartPolicy.ALL: {100, 101}, StartPolicy.NONE: set()}


def test_a_device_of_its_own_node_keeps_it_or_where_that_is_accepted_keeps_it_off(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 1}, "onboot: 1\nhostpci0: 0000:01:00.0\n")
    assert why(decided(world)) == {100: "hostpci0 is a passed-through host device"}

    (one,) = decided(world, f"{DEVICE_OF_FAILED_NODE}:100").going

    assert one.start is False


def test_a_mapped_device_lets_it_start_where_there_is_one(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 1}, "onboot: 1\nhostpci0: mapping=gpu\n")
    assert why(decided(world)) == {100: "hostpci0 uses the resource mapping gpu, which has no device on pve03"}

    world["pve03"].overrides["room-mappings"] = (0, "pci gpu\npci \tmap id=10de:2204,node=pve03,path=0000:01:00\n", "")
    assert [one.start for one in decided(world).going] == [True]


def test_a_hibernated_machine_is_moved_and_left_off_once_that_is_accepted(world: FailoverWorld) -> None:
    asleep = "onboot: 1\nlock: suspended\nvmstate: local-zfs:vm-100-state-suspend\n"
    world.guest(100, {"pve03": 1}, asleep)
    assert why(decided(world)) == {100: "the VM is hibernated, and its RAM state is stored on its current node"}

    (one,) = decided(world, f"{DEVICE_OF_FAILED_NODE}:100").going

    assert (one.start, one.unlock) == (False, "suspended")


def test_ha_recovers_its_guests_itself_unless_it_is_dead(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 1})
    world.ha.resources = "vm: 100\n\tstate started\n\n"
    world.ha.manager = {"master_node": "pve01", "node_status": {}, "service_status": {}}
    assert why(decided(world)) == {100: "the guest is an HA resource, so HA recovers it automatically"}

    world.ha.manager_age = 500
    assert why(decided(world)) == {100: "the guest is an HA resource, but no CRM is active"}
    (one,) = decided(world, f"{HA_NOT_RECOVERING}:100").going
    assert one.ha == "vm:100"

    world.ha.resources = "vm: 100\n\tstate ignored\n\n"
    assert [one.ha for one in decided(world).going] == [""]


GIVEN_UP = {
    ("disabled", "stopped"): "the HA resource is disabled, so HA does not recover it",
    ("started", "error"): "the HA resource is in the error state, so HA does not recover it",
    ("started", "freeze"): "the HA resource is frozen until its node is back online",
    ("started", "recovery"): "HA has not found an eligible node for the guest yet (HA state: recovery)",
}


@pytest.mark.parametrize("states", GIVEN_UP)
def test_a_guest_that_ha_has_given_up_can_be_taken_from_it(world: FailoverWorld, states: tuple[str, str]) -> None:
    """The HA manager works, and does nothing for it. It starts where HA would have had it run."""
    wanted, state = states
    world.guest(100, {"pve03": 1}, "onboot: 0\n")
    world.add("vm:100", "pve02", state=state, wanted=wanted, exists=False)
    assert why(decided(world)) == {100: GIVEN_UP[states]}

    (one,) = decided(world, f"{HA_NOT_RECOVERING}:100").going

    assert (one.ha, one.start) == ("vm:100", wanted == "started")


def test_what_else_keeps_a_guest_that_ha_has_given_up_can_be_accepted_with_it(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 900})
    world.add("vm:100", "pve02", state="error", exists=False)
    facts = replace(world.failover(), proofs=(proof("pve02"),))

    found = {
        one.code for one in failover_findings(facts, FailoverOptions("pve02", most_lost=300)) if one.subject == "100"
    }

    assert found == {HA_NOT_RECOVERING, DATA_LOSS_EXCEEDS_RPO}


def test_a_guest_that_runs_somewhere_is_not_touched(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 1})
    world["pve01"].ghosts.add(100)

    assert why(decided(world)) == {100: "the guest is already running on pve01"}


def test_only_the_node_that_is_asked_for_takes_guests(world: FailoverWorld) -> None:
    world.guest(100, {"pve01": 600, "pve03": 1})

    (one,) = decided(world, to="pve01").going
    assert (one.target, one.lost) == ("pve01", 600)
    assert (
        "pve03 has a replica that is 599 s newer but is not used: --to selects another node"
        in failover_row(one, "pve02").why
    )

    (left,) = decided(world, to="pve01", most_lost=300).staying
    assert left.risks

    world.guest(101, {"pve03": 1})
    assert why(decided(world, to="pve01")) == {101: "no other node can run the guest"}


def test_a_node_whose_pool_was_not_read_takes_no_guest_and_is_reported(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 1})
    world["pve03"].overrides["zfs-snapshots"] = (124, "", "")

    decision = decided(world)

    assert [node.why for node in decision.staying[0].rejected if node.node == "pve03"] == [
        "the node's ZFS pools could not be read"
    ]
    assert [doubt.why for doubt in decision.doubts[100]] == ["could not read the ZFS replicas on pve03"]


def test_other_copies_are_written_to_again_only_where_that_takes_nothing_away(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 60, "pve01": 400})
    going = decided(world).going
    assert jobs_to_disable(world.failover(), going).held == ("100-1",)

    for spoil in (
        lambda: world.pools.volume("pve01", "vm-100-disk-0", written=4096),
        lambda: world.pools.snapshot("vm-100-disk-0", "before-the-update", 50, "pve01"),
    ):
        spoil()
        assert jobs_to_disable(world.failover(), going).stopped == ("100-0", "100-1")
        world.pools.volume("pve01", "vm-100-disk-0", written=0)


def memberships(world: FailoverWorld, node: str, *formed: tuple[int, str]) -> None:
    """Let a node's corosync have formed these memberships: seconds before NOW, and the ids of the members."""
    lines = [
        f"{int(NOW) - age}.000000 {node} corosync[9]:   [QUORUM] Members[{len(ids.split())}]: {ids}\n"
        for age, ids in formed
    ]
    world[node].overrides["memberships"] = (0, "".join(reversed(lines)), "")


def test_a_survivor_that_was_cut_off_before_does_not_make_the_loss_look_smaller(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 120})
    memberships(world, "pve01", (9000, "1 2 3"), (5000, "1"), (500, "1 3"))
    memberships(world, "pve03", (9000, "1 2 3"), (5000, "2 3"), (DEAD_FOR, "3"), (500, "1 3"))

    assert left_membership_at(world.failover(), "pve02") == int(NOW) - DEAD_FOR
    assert [one.lost for one in decided(world).going] == [120]


def test_the_loss_ends_when_the_node_went_off_where_somebody_knows_that(world: FailoverWorld) -> None:
    """It was cut off ten minutes ago, and switched off five minutes ago: its guests wrote for five minutes more."""
    world.guest(100, {"pve03": 120})
    assert why(decided(world, most_lost=300)) == {
        100: (
            "the guest would lose 120 s of writes (up to 720 s if its node "
            "kept running after it left the cluster), but the RPO is 300 s"
        )
    }

    (known,) = decided(world, died=NOW - 300).going
    assert (known.lost, known.lost_at_most) == (120 + 300, None)
    (at_once,) = decided(world, died=NOW - 900, most_lost=300).going
    assert at_once.lost == 120, "the others had it with them until then"


def test_a_clock_that_was_ahead_does_not_make_a_copy_newer(world: FailoverWorld) -> None:
    """It dated its reports by the same clock: the last one came an hour after its end."""
    world.guest(100, {"pve03": 120 - 3600})
    world.ha.agent_ages["pve02"] = DEAD_FOR - 3600 + 4

    (one,) = decided(world).going

    assert one.lost == 120 - 4


def test_what_is_lost_at_least_is_counted_from_the_snapshot_to_the_last_sign_of_life(world: FailoverWorld) -> None:
    """A run names its snapshot when it begins, and the others need some seconds to miss a node that has died."""
    world.vm(100, "pve02", "scsi0: local-zfs:vm-100-disk-0,size=4G\nonboot: 1\n", status="running")
    name = f"__replicate_100-0_{int(NOW) - DEAD_FOR - 33}__"
    world.pools.snapshot("vm-100-disk-0", name, DEAD_FOR + 28, "pve02", "pve03")
    world.ha.agent_ages["pve02"] = DEAD_FOR + 14

    (one,) = decided(world).going
    assert (one.lost, one.lost_at_most) == (14, 33 + DEAD_FOR)

    del world.ha.agents["pve02"]
    (one,) = decided(world).going
    assert one.lost == 28 - 22, "token, consensus and 3 s more, twice"
    (known,) = decided(world, died=NOW - DEAD_FOR).going
    assert known.lost == 33, "never less than what is really missing"


def test_where_nothing_tells_how_wrong_it_was_the_loss_is_not_known(world: FailoverWorld) -> None:
    world.guest(100, {"pve03": -40})
    del world.ha.agents["pve02"]

    assert "cannot be calculated" in why(decided(world))[100]


def test_quorum_that_was_given_by_hand_is_told(world: FailoverWorld) -> None:
    assert not is_quorum_forced(world.failover())

    world.expected = 2
    assert is_quorum_forced(world.failover())

    world.expected = None
    world["pve03"].overrides["members"] = (0, '{"nodename": "pve03", "version": 3}', "")
    assert is_quorum_forced(world.failover()), "pmxcfs in local mode"


def test_all_of_it_is_read_in_one_round(monkeypatch: pytest.MonkeyPatch, world: FailoverWorld) -> None:
    world.guest(100, {"pve03": 120})
    asked: list[str] = []
    outcome = world._outcome

    def counted(name: str, work: Any) -> Any:
        asked.append(name)
        return outcome(name, work)

    monkeypatch.setattr(world, "_outcome", counted)
    world.failover()

    assert asked == ["pve01", "pve02", "pve03"]
