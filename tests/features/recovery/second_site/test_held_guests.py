"""A guest that is held for another cluster starts only through a command that checks that cluster."""

from __future__ import annotations

import json

import pytest

from pvefleet.core.bmc import Power
from pvefleet.core.program import PROGRAM
from pvefleet.engine.planning import plan_reads
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.section import STANDBYS
from pvefleet.features.cluster_power.start_cluster import ClusterGuest, StartCluster
from pvefleet.features.guests.comparison.compare import compare_with_config
from pvefleet.features.maintenance.guest_verdicts import StoppedGuest
from pvefleet.features.maintenance.undrain_node import Undrain
from pvefleet.features.recovery.node_restore.disks import disk_problem
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.backups import HOUR
from tests.support.pasting import refusals_for_command
from tests.support.plans import facts_for
from tests.support.standby import (
    OTHER_UUID,
    PROD_IS_OFF,
    command_report,
    problem_codes,
    restored_without_start,
    run_standby_command,
    two_clusters,
    vm_config_with_identity,
)


def test_starting_a_guest_restored_on_the_standby_needs_evidence_that_the_source_cluster_is_off() -> None:
    standby = restored_without_start()
    assert command_report(standby, "guest.start 100").refusals == ("SBY-E-0005:prod",)
    standby.other.lose()
    assert problem_codes(command_report(standby, "guest.start 100")) == {"EVD-E-0003"}

    report = command_report(standby, f"guest.start 100 {PROD_IS_OFF}")

    assert (report.refusals, [step.id for step in report.steps]) == ((), ["start/100", "release/100"])
    assert report.confirmation.startswith("prod-pve01 is off")


def test_guest_start_refuses_a_guest_held_for_a_cluster_that_is_not_in_hosts_toml() -> None:
    standby = restored_without_start()
    standby.other, standby.standby = None, ()

    assert command_report(standby, "guest.start 100").refusals == ("SBY-E-0001:prod",)


def test_guest_start_is_refused_if_it_is_unknown_which_guests_are_held() -> None:
    standby = restored_without_start()
    standby.answer_all("held-guests", "", 124)

    report = command_report(standby, "guest.start 100")

    assert report.refusals == ("blocked by GST-E-0040",)
    assert report.findings[0].message == "cannot start VM 100: the record of held guests could not be read"


def test_standby_clusters_own_guest_starts_while_the_source_is_unresponsive() -> None:
    standby = restored_without_start()
    standby.add_guest(300, vm_config_with_identity(300, bridge="vmbr0"), status="stopped")
    standby.other.lose()

    assert command_report(standby, "guest.start 300").refusals == ()


def test_guest_start_refuses_a_standby_container_whose_original_runs_even_after_a_mac_address_change() -> None:
    standby = two_clusters()
    standby.take_over(102, 902)
    standby.hold(902, site="prod", from_backup=True)
    standby.edit(902, "BC:24:11", "02:00:00")

    assert command_report(standby, "guest.start 902").refusals == ("SBY-E-0005:prod",)


def test_guest_start_refuses_the_original_guest_as_outdated_once_the_standby_has_run_its_copy() -> None:
    standby = restored_without_start()
    standby.other.hold(100, site="dr", age=60)
    assert command_report(standby.other, "guest.start 100").refusals == ()

    standby.hold(100, site="prod", age=HOUR)

    assert command_report(standby.other, "guest.start 100").refusals == ("SBY-W-0010:dr",)


def test_unrelated_guest_with_the_same_vmid_on_the_other_cluster_does_not_block_a_start() -> None:
    standby = two_clusters()
    standby.add_guest(300, vm_config_with_identity(300, uuid=OTHER_UUID))
    standby.other.add_guest(300, vm_config_with_identity(300))
    standby.other.hold(300, site="dr")

    assert command_report(standby.other, "guest.start 300").refusals == ()


@pytest.mark.parametrize("holds", ["known", "unknown"])
@pytest.mark.parametrize("command", ["ha.add 100 --state started", "guest.resume 100", "snapshot.rollback 100 old"])
def test_ha_add_resume_and_snapshot_rollback_refuse_a_guest_that_may_be_held_for_another_cluster(
    command: str, holds: str
) -> None:
    standby = restored_without_start()
    lock = "lock: suspended\n" if "resume" in command else ""
    disk = "scsi0: local-zfs:vm-100-disk-0,size=4G\n"
    standby.edit(100, r"\Z", f"{lock}parent: old\n\n[old]\nonboot: 1\n{disk}snaptime: {int(NOW) - HOUR}\n")
    standby.pools.snapshot("vm-100-disk-0", "old", HOUR, "pve01")
    if holds == "unknown":
        standby.answer_all("held-guests", "", 124)

    reason = "held for cluster prod" if holds == "known" else "held guests could not be read"
    assert reason in " ".join(refusals_for_command(standby, f"{PROGRAM} {command}"))


def test_failover_moves_a_guest_held_for_another_cluster_but_does_not_start_it() -> None:
    standby = two_clusters()
    for vmid in (300, 301):
        standby.vm(vmid, "pve02", f"memory: 512\nscsi0: nas:{vmid}/vm-{vmid}-disk-0.qcow2,size=4G\n")
    standby.hold(300, site="prod")
    standby.kill("pve02")

    report = command_report(standby, "guest.failover pve02 --start all")

    assert {row.guest: row.starts for row in report.guests} == {300: False, 301: True}


def test_cluster_start_skips_a_guest_that_was_held_for_another_cluster_after_the_shutdown() -> None:
    prod = two_clusters().other
    prod.hold(100, site="dr")
    ran = (ClusterGuest(100, "qemu", "pve01", "web"), ClusterGuest(102, "lxc", "pve01", "dns"))
    procedure = StartCluster(ran, kept_off=(100, 102))

    premise = procedure.premise(prod.facts(*plan_reads(procedure) - {STANDBYS}))

    assert [guest.vmid for guest in (*premise.guests, *premise.kept_off)] == [102, 102]


def test_undrain_does_not_start_a_guest_that_was_held_for_another_cluster_during_the_drain() -> None:
    prod = two_clusters().other
    prod.hold(100, site="dr")
    procedure = Undrain("pve01", stopped=(StoppedGuest(100, "qemu", "web"), StoppedGuest(102, "lxc", "dns")))

    assert [guest.vmid for guest in procedure.premise(facts_for(procedure, prod)).starts] == [102]


def test_node_restore_does_not_release_a_guest_held_for_another_cluster() -> None:
    facts = restored_without_start().facts(HELD_GUESTS, GUEST_CONFIGS)

    assert "held for cluster prod" in disk_problem(facts, facts.nodes[0], 100, compare_with_config(facts))


def test_guest_shutdown_with_hold_for_also_holds_stopped_guests_and_those_of_a_dead_node() -> None:
    prod = two_clusters().other
    prod.set_status("stopped", 102)
    prod.add_guest(103, vm_config_with_identity(103), node="pve03")
    prod.lose("pve03", bmc=Power.OFF)

    report = command_report(prod, "guest.shutdown @all --hold-for dr")

    titles = [step.title.partition(":")[0] for step in report.steps]
    assert titles[:2] == ["hold guests 100, 101, 103 for dr", "hold guest 102 for dr"]
    steps = [step.id for step in report.steps if step.id.endswith(("/100", "/103"))]
    assert "disarmed" not in " ".join(report.impact)
    assert steps == ["shutdown/100", "stopped/100", "shutdown/103"]
    assert not [command for step in report.steps for command in step.commands if "ha-manager" in command]


def test_guest_shutdown_with_hold_for_has_nothing_to_do_for_an_already_held_guest() -> None:
    report = command_report(restored_without_start(), "guest.shutdown 100 --hold-for prod")

    assert (report.refusals, report.steps) == ((), ())


def test_refused_standby_start_also_suggests_the_off_option_if_the_source_lacks_quorum_for_a_hold() -> None:
    standby = restored_without_start()
    standby.other.lose("pve02", "pve03", bmc=Power.OFF)

    (finding,) = command_report(standby, "guest.start 100").blocking_findings

    assert "no node is quorate" in " ".join(refusals_for_command(standby, finding.commands[-1]))
    assert "--off @prod=" in finding.fix


@pytest.mark.slow
@pytest.mark.parametrize(("written", "release"), [(0, "done"), (2**20, "skipped")])
def test_guest_start_keeps_the_hold_if_a_released_job_would_overwrite_data(
    tmp_path, written: int, release: str
) -> None:
    standby = restored_without_start()
    standby.other.hold(100, site="dr")
    standby.job("100-0", "pve02", on="pve01", exists=False)
    standby.add_replicas(100, "pve01", "pve02")
    standby.pools.volume("pve02", "vm-100-disk-0", written=written)
    standby.cfg = standby.cfg.replace("\ttarget", "\tdisable 1\n\ttarget")
    holds = {100: standby.holds[100] | {"replication_jobs": ["100-0"]}}
    standby.shared.files["pvefleet-held-guests.json"] = json.dumps({"format": 1, "guests": holds, "disabled_jobs": []})

    report = run_standby_command(Stage(tmp_path, standby).process("one"), "guest.start 100")

    assert {step.id: step.phase for step in report.steps} == {"start/100": "done", "release/100": release}
