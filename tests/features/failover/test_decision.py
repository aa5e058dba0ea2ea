"""Tests how a failover decides from the facts where each guest of a dead node goes, and how much data it loses."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from pvefleet.core.findings.failover import (
    DATA_LOSS_EXCEEDS_RPO,
    DEVICE_OF_FAILED_NODE,
    DISK_TIMES_DIFFER,
    HA_NOT_RECOVERING,
)
from pvefleet.core.program import PROGRAM
from pvefleet.features.failover.decide import (
    FailoverOptions,
    StartPolicy,
    candidate_nodes,
    decide_default_failover,
    decide_failover,
    left_membership_at,
)
from pvefleet.features.failover.decision import Decision
from pvefleet.features.failover.findings import failover_findings, failover_row
from pvefleet.features.failover.jobs import is_quorum_forced, jobs_to_disable
from tests.support.failover_stage import make_proof
from tests.support.failover_world import SECONDS_SINCE_FAILURE, failover_facts, make_failover_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World


@pytest.fixture
def world() -> World:
    return make_failover_world()


def decide(world: World, *accepted: str, lost: str = "pve02", **options: object) -> Decision:
    return decide_failover(failover_facts(world), FailoverOptions(lost, **options), frozenset(accepted))  # type: ignore[arg-type]


def reasons_to_stay(decision: Decision) -> dict[int, str]:
    return {guest.vmid: guest.why for guest in decision.staying}


def test_failover_moves_guests_to_their_replicas_and_leaves_guests_without_one(world: World) -> None:
    world.guest(100, {"pve03": 120})
    world.guest(101, {"pve01": 300, "pve03": 120}, disks=2)
    world.guest(102, {})
    world.guest(103, {"pve03": 60}, node="pve01")

    decision = decide(world)

    assert [(guest.vmid, guest.target, guest.lost, guest.start) for guest in decision.going] == [
        (100, "pve03", 120, True),
        (101, "pve03", 120, True),
    ]
    assert reasons_to_stay(decision) == {102: "no other node can run the guest"}


def test_failover_rolls_disks_back_to_their_common_snapshot_after_a_partial_replication(world: World) -> None:
    world.guest(100, {"pve03": 900}, disks=2)
    world.replicated(100, 0, 10, "pve03")

    (guest,) = decide(world).going

    assert (guest.lost, guest.back) == (900, ("rpool/data/vm-100-disk-0",))


def test_failover_does_not_silently_roll_back_unreplicated_data_of_a_former_owner(
    world: World,
) -> None:
    """pve03 owned the guest, failed and returned. Replication to it is disabled, and a snapshot holds its writes."""
    world.guest(100, {"pve03": 60})
    world.pools.snapshot("vm-100-disk-0", "nightly", 0.0, "pve03")
    assert [guest.back for guest in decide(world).going] == [("rpool/data/vm-100-disk-0",)], (
        "a snapshot alone does not block"
    )

    world.cfg = (world.cfg or "").replace("\ttarget pve03\n", "\ttarget pve03\n\tdisable\n")

    (guest,) = decide(world).going
    assert (guest.back, guest.kept_from) == ((), ("rpool/data/vm-100-disk-0",))


def test_failover_lists_changes_made_after_the_last_replication_with_their_fixes(world: World) -> None:
    snapshots = "[late]\nsnaptime: 1\n\n[early]\nsnaptime: 1\nvmstate: local-zfs:vm-100-state-early\n"
    world.vm(100, "pve02", f"scsi0: local-zfs:vm-100-disk-0,size=8G\n\n{snapshots}")
    world.job("100-0", "pve03", on="pve02", exists=False)
    world.pools.snapshot("vm-100-disk-0", "early", 5000, "pve03")
    world.replicated(100, 0, 60, "pve03")

    (guest,) = decide(world).going

    assert guest.stale == (
        "snapshot late is missing on a disk of the replica; check it after the failover: "
        f"{PROGRAM} snapshot.orphans --guests 100",
        "snapshot early cannot be rolled back because its RAM state is not in the replica; to delete it: "
        f"{PROGRAM} snapshot.delete 100 early",
        "scsi0 was resized after the last replication, and the replica has 4G; update the configuration: qm disk "
        "rescan --vmid 100",
    )


def test_missing_snippets_block_a_failover_or_leave_the_guest_stopped_if_accepted(
    world: World,
) -> None:
    snippets = (
        "hookscript: local:snippets/tell.pl\ncicustom: user=local:snippets/user.yaml,meta=nas:snippets/meta.yaml\n"
    )
    world.guest(100, {"pve03": 1}, f"onboot: 1\n{snippets}")

    missing = "hookscript needs local:snippets/tell.pl, which does not exist on pve03"
    assert reasons_to_stay(decide(world)) == {100: missing}

    (guest,) = decide(world, "FOV-W-0028:100").going

    assert guest.start is False
    assert guest.stale == (
        f"{missing}; provide the file on pve03, or remove the option",
        "cicustom needs local:snippets/user.yaml, which does not exist on pve03; "
        "provide the file on pve03, or remove the option",
    )


def test_failover_reports_differing_replica_ages_and_settings_tied_to_the_dead_node(world: World) -> None:
    world.guest(100, {"pve03": 900})
    world.guest(101, {"pve03": 60})
    own = "line nodes/pve02/host.fw\t[RULES]\tIN DROP -dest pve02\n"
    mentioned = f"folder pve02\nline jobs.cfg\tvzdump: nightly\tnode pve02\n{own}"
    for name in ("pve01", "pve03"):
        world[name].overrides["mentions"] = (0, mentioned, "")
    facts = replace(failover_facts(world), proofs=(make_proof("pve02"),))

    findings = {finding.code: finding for finding in failover_findings(facts, FailoverOptions("pve02"))}

    assert findings["FOV-I-0015"].message == "the guests' replicas differ in age by up to 840 s"
    assert findings["FOV-I-0016"].evidence == ("/etc/pve/jobs.cfg, vzdump: nightly: node pve02",)


def test_a_guest_on_shared_storage_fails_over_without_loss_where_the_storage_is_active(world: World) -> None:
    world.vm(100, "pve02", "scsi0: nas:100/vm-100-disk-0.qcow2\nonboot: 1\n")
    inactive = "Name Type Status Total Used Available %\nnas nfs inactive 0 0 0 0%\n"
    for name in ("pve01", "pve03"):
        world[name].overrides["room-storages"] = (0, inactive, "")
    assert reasons_to_stay(decide(world)) == {100: "no other node can run the guest"}

    world["pve03"].overrides["room-storages"] = (
        0,
        "Name Type Status Total Used Available %\nnas nfs active 9 1 8 1%\n",
        "",
    )
    (guest,) = decide(world).going

    assert (guest.target, guest.lost, guest.moment) == ("pve03", 0, None)


def test_mixed_shared_and_replicated_disks_block_a_failover_until_accepted(world: World) -> None:
    """The disks on shared storage are current, but the replicated disk is two minutes behind."""
    shared = (
        "scsi1: nas:100/vm-100-disk-1.qcow2\nefidisk0: nas:100/vm-100-disk-2.qcow2\nide2: nas:100/vm-100-cloudinit\n"
    )
    world.guest(100, {"pve03": 120}, f"onboot: 1\n{shared}")
    listed = "Name Type Status Total Used Available %\nnas nfs active 9 1 8 1%\n"
    for name in ("pve01", "pve03"):
        world[name].overrides["room-storages"] = (0, listed, "")

    assert reasons_to_stay(decide(world)) == {
        100: "the replicated disks lack the last 120 s of writes, but the disks on shared storage (scsi1) are current"
    }
    assert [guest.target for guest in decide(world, f"{DISK_TIMES_DIFFER}:100").going] == ["pve03"]


def test_failover_reserves_memory_for_the_guests_that_ha_recovers(world: World) -> None:
    free = {node.name: node.memory for node in candidate_nodes(failover_facts(world), FailoverOptions("pve02"))}
    gib = int(free["pve03"] / 2**30) + 1
    world.guest(100, {"pve03": 1}, f"onboot: 1\nmemory: {(gib - 2) * 1024}\n")
    assert [guest.vmid for guest in decide(world).going] == [100]

    world.guest(101, {"pve03": 1}, "onboot: 1\nmemory: 8192\n")
    world.ha.resources = "vm: 101\n\tstate started\n\n"
    world.ha.manager = {"master_node": "pve01", "node_status": {}, "service_status": {}}

    assert reasons_to_stay(decide(world))[100].startswith("not enough capacity on pve03")


def test_a_guest_that_is_only_assumed_to_have_run_takes_no_memory_from_an_onboot_guest(world: World) -> None:
    free = {node.name: node.memory for node in candidate_nodes(failover_facts(world), FailoverOptions("pve02"))}
    memory = f"memory: {int(free['pve03'] / 2**20) - 1}\n"
    world.guest(100, {"pve03": 1}, memory)
    world.guest(101, {"pve03": 1}, f"onboot: 1\n{memory}")

    decision = decide_default_failover(failover_facts(world), "pve02")

    assert [(guest.vmid, guest.start) for guest in decision.going] == [(101, True)]
    assert reasons_to_stay(decision)[100].startswith("not enough capacity on pve03")


def test_the_start_policy_selects_onboot_all_or_no_guests_after_a_failover(world: World) -> None:
    world.guest(100, {"pve03": 1})
    world.guest(101, {"pve03": 1}, "onboot: 0\n")

    started = {
        start: {guest.vmid for guest in decide(world, start=start).going if guest.start}
        for start in (StartPolicy.ONBOOT, StartPolicy.ALL, StartPolicy.NONE)
    }

    assert started == {StartPolicy.ONBOOT: {100}, StartPolicy.ALL: {100, 101}, StartPolicy.NONE: set()}


def test_a_passed_through_device_blocks_a_failover_or_leaves_the_vm_stopped_if_accepted(world: World) -> None:
    world.guest(100, {"pve03": 1}, "onboot: 1\nhostpci0: 0000:01:00.0\n")
    assert reasons_to_stay(decide(world)) == {100: "hostpci0 is a passed-through host device"}

    (guest,) = decide(world, f"{DEVICE_OF_FAILED_NODE}:100").going

    assert guest.start is False


def test_a_vm_with_a_mapped_device_fails_over_only_to_a_node_that_has_the_mapping(world: World) -> None:
    world.guest(100, {"pve03": 1}, "onboot: 1\nhostpci0: mapping=gpu\n")
    assert reasons_to_stay(decide(world)) == {
        100: "hostpci0 uses the resource mapping gpu, which has no device on pve03"
    }

    world["pve03"].overrides["room-mappings"] = (0, "pci gpu\npci \tmap id=10de:2204,node=pve03,path=0000:01:00\n", "")
    assert [guest.start for guest in decide(world).going] == [True]


def test_a_hibernated_vm_fails_over_only_if_accepted_and_then_stays_stopped(world: World) -> None:
    hibernated = "onboot: 1\nlock: suspended\nvmstate: local-zfs:vm-100-state-suspend\n"
    world.guest(100, {"pve03": 1}, hibernated)
    assert reasons_to_stay(decide(world)) == {
        100: "the VM is hibernated, and its RAM state is stored on its current node"
    }

    (guest,) = decide(world, f"{DEVICE_OF_FAILED_NODE}:100").going

    assert (guest.start, guest.unlock) == (False, "suspended")


def test_failover_leaves_an_ha_guest_to_ha_unless_it_is_ignored_or_no_crm_is_active(world: World) -> None:
    world.guest(100, {"pve03": 1})
    world.ha.resources = "vm: 100\n\tstate started\n\n"
    world.ha.manager = {"master_node": "pve01", "node_status": {}, "service_status": {}}
    assert reasons_to_stay(decide(world)) == {100: "the guest is an HA resource, so HA recovers it automatically"}

    world.ha.manager_age = 500
    assert reasons_to_stay(decide(world)) == {100: "the guest is an HA resource, but no CRM is active"}
    (guest,) = decide(world, f"{HA_NOT_RECOVERING}:100").going
    assert guest.ha == "vm:100"

    world.ha.resources = "vm: 100\n\tstate ignored\n\n"
    assert [guest.ha for guest in decide(world).going] == [""]


NOT_RECOVERED_BY_HA = {
    ("disabled", "stopped"): "the HA resource is disabled, so HA does not recover it",
    ("started", "error"): "the HA resource is in the error state, so HA does not recover it",
    ("started", "freeze"): "the HA resource is frozen until its node is back online",
    ("started", "recovery"): "HA has not found an eligible node for the guest yet (HA state: recovery)",
}


@pytest.mark.parametrize("states", NOT_RECOVERED_BY_HA)
def test_an_ha_guest_that_ha_does_not_recover_fails_over_once_that_is_accepted(
    world: World, states: tuple[str, str]
) -> None:
    """The CRM is active but does not recover the guest. The guest starts if its requested HA state is started."""
    wanted, state = states
    world.guest(100, {"pve03": 1}, "onboot: 0\n")
    world.add("vm:100", "pve02", state=state, wanted=wanted, exists=False)
    assert reasons_to_stay(decide(world)) == {100: NOT_RECOVERED_BY_HA[states]}

    (guest,) = decide(world, f"{HA_NOT_RECOVERING}:100").going

    assert (guest.ha, guest.start) == ("vm:100", wanted == "started")


def test_failover_reports_all_risks_of_an_unrecovered_ha_guest_at_once(world: World) -> None:
    world.guest(100, {"pve03": 900})
    world.add("vm:100", "pve02", state="error", exists=False)
    facts = replace(failover_facts(world), proofs=(make_proof("pve02"),))

    codes = {
        finding.code
        for finding in failover_findings(facts, FailoverOptions("pve02", most_lost=300))
        if finding.subject == "100"
    }

    assert codes == {HA_NOT_RECOVERING, DATA_LOSS_EXCEEDS_RPO}


def test_failover_skips_a_guest_that_already_runs_on_another_node(world: World) -> None:
    world.guest(100, {"pve03": 1})
    world["pve01"].unconfigured_vms.add(100)

    assert reasons_to_stay(decide(world)) == {100: "the guest is already running on pve01"}


def test_failover_with_a_target_option_uses_only_that_node_despite_a_newer_replica(world: World) -> None:
    world.guest(100, {"pve01": 600, "pve03": 1})

    (guest,) = decide(world, to="pve01").going
    assert (guest.target, guest.lost) == ("pve01", 600)
    assert (
        "pve03 has a replica that is 599 s newer but is not used: --to selects another node"
        in failover_row(guest, "pve02").why
    )

    (staying,) = decide(world, to="pve01", most_lost=300).staying
    assert staying.risks

    world.guest(101, {"pve03": 1})
    assert reasons_to_stay(decide(world, to="pve01")) == {101: "no other node can run the guest"}


def test_a_node_whose_pool_was_not_read_takes_no_guest_and_is_reported(world: World) -> None:
    world.guest(100, {"pve03": 1})
    world["pve03"].overrides["zfs-snapshots"] = (124, "", "")

    decision = decide(world)

    assert [node.why for node in decision.staying[0].rejected if node.node == "pve03"] == [
        "the node's ZFS pools could not be read"
    ]
    assert [doubt.why for doubt in decision.doubts[100]] == ["could not read the ZFS replicas on pve03"]


def test_failover_reenables_replication_to_another_replica_only_if_it_is_unmodified(world: World) -> None:
    world.guest(100, {"pve03": 60, "pve01": 400})
    going = decide(world).going
    assert jobs_to_disable(failover_facts(world), going).held == ("100-1",)

    for modify_replica in (
        lambda: world.pools.volume("pve01", "vm-100-disk-0", written=4096),
        lambda: world.pools.snapshot("vm-100-disk-0", "before-the-update", 50, "pve01"),
    ):
        modify_replica()
        assert jobs_to_disable(failover_facts(world), going).stopped == ("100-0", "100-1")
        world.pools.volume("pve01", "vm-100-disk-0", written=0)


def set_membership_history(world: World, node: str, *formed: tuple[int, str]) -> None:
    """Set the corosync membership history of *node*. Each entry has the seconds before NOW and the member IDs."""
    lines = [
        f"{int(NOW) - age}.000000 {node} corosync[9]:   [QUORUM] Members[{len(ids.split())}]: {ids}\n"
        for age, ids in formed
    ]
    world[node].overrides["memberships"] = (0, "".join(reversed(lines)), "")


def test_an_earlier_isolation_of_a_survivor_does_not_reduce_the_estimated_data_loss(world: World) -> None:
    world.guest(100, {"pve03": 120})
    set_membership_history(world, "pve01", (9000, "1 2 3"), (5000, "1"), (500, "1 3"))
    set_membership_history(world, "pve03", (9000, "1 2 3"), (5000, "2 3"), (SECONDS_SINCE_FAILURE, "3"), (500, "1 3"))

    assert left_membership_at(failover_facts(world), "pve02") == int(NOW) - SECONDS_SINCE_FAILURE
    assert [guest.lost for guest in decide(world).going] == [120]


def test_a_known_power_off_time_makes_the_data_loss_of_a_failover_exact(world: World) -> None:
    """The node was isolated ten minutes ago and powered off five minutes ago, so its guests wrote in between."""
    world.guest(100, {"pve03": 120})
    assert reasons_to_stay(decide(world, most_lost=300)) == {
        100: (
            "the guest would lose 120 s of writes (up to 720 s if its node "
            "kept running after it left the cluster), but the RPO is 300 s"
        )
    }

    (with_known_time,) = decide(world, died=NOW - 300).going
    assert (with_known_time.lost, with_known_time.lost_at_most) == (120 + 300, None)
    (died_early,) = decide(world, died=NOW - 900, most_lost=300).going
    assert died_early.lost == 120, "the node was a cluster member until it left"


def test_a_fast_clock_on_the_dead_node_does_not_make_its_replica_seem_newer(world: World) -> None:
    """The LRM used the same clock, so its last status update is dated an hour after the failure."""
    world.guest(100, {"pve03": 120 - 3600})
    world.ha.lrm_ages["pve02"] = SECONDS_SINCE_FAILURE - 3600 + 4

    (guest,) = decide(world).going

    assert guest.lost == 120 - 4


def test_the_minimum_data_loss_spans_from_the_replica_snapshot_to_the_last_sign_of_life(world: World) -> None:
    """Replication names its snapshot when it starts, and the peers need some seconds to notice a dead node."""
    world.vm(100, "pve02", "scsi0: local-zfs:vm-100-disk-0,size=4G\nonboot: 1\n", status="running")
    world.job("100-0", "pve03", on="pve02", exists=False)
    name = f"__replicate_100-0_{int(NOW) - SECONDS_SINCE_FAILURE - 33}__"
    world.pools.snapshot("vm-100-disk-0", name, SECONDS_SINCE_FAILURE + 28, "pve02", "pve03")
    world.ha.lrm_ages["pve02"] = SECONDS_SINCE_FAILURE + 14

    (guest,) = decide(world).going
    assert (guest.lost, guest.lost_at_most) == (14, 33 + SECONDS_SINCE_FAILURE)

    del world.ha.lrm_statuses["pve02"]
    (guest,) = decide(world).going
    assert guest.lost == 28 - 22, "token, consensus and 3 s more, twice"
    (with_known_time,) = decide(world, died=NOW - SECONDS_SINCE_FAILURE).going
    assert with_known_time.lost == 33, "the estimate is never below the real loss"


def test_data_loss_is_unknown_if_a_replica_postdates_the_failure_and_no_lrm_status_exists(world: World) -> None:
    world.guest(100, {"pve03": -40})
    del world.ha.lrm_statuses["pve02"]

    assert "cannot be calculated" in reasons_to_stay(decide(world))[100]


def test_lowered_expected_votes_and_pmxcfs_local_mode_count_as_forced_quorum(world: World) -> None:
    assert not is_quorum_forced(failover_facts(world))

    world.expected = 2
    assert is_quorum_forced(failover_facts(world))

    world.expected = None
    world["pve03"].overrides["members"] = (0, '{"nodename": "pve03", "version": 3}', "")
    assert is_quorum_forced(failover_facts(world)), "pmxcfs in local mode"


def test_failover_facts_are_collected_with_one_round_trip_per_node(
    monkeypatch: pytest.MonkeyPatch, world: World
) -> None:
    world.guest(100, {"pve03": 120})
    contacted: list[str] = []
    outcome = world._outcome

    def counted(name: str, work: Any) -> Any:
        contacted.append(name)
        return outcome(name, work)

    monkeypatch.setattr(world, "_outcome", counted)
    failover_facts(world)

    assert contacted == ["pve01", "pve02", "pve03"]


def test_failover_does_not_mistake_the_rounded_size_of_a_zvol_for_a_resize(world: World) -> None:
    world.vm(100, "pve02", "scsi0: local-zfs:vm-100-disk-0,size=4195K\n")
    world.job("100-0", "pve03", on="pve02", exists=False)
    world.replicated(100, 0, 60, "pve03")
    world.pools.volume("pve03", "vm-100-disk-0", size=5 * 2**20)

    assert [guest.stale for guest in decide(world).going] == [()]
