"""What ``guest.restore --from`` plans on the standby, and what it refuses."""

from __future__ import annotations

import io
import json
import tarfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.bmc import Power
from pvefleet.core.errors import Refused, UnreachableReason, UsageError
from pvefleet.core.inventory import Standby
from pvefleet.engine.codec import decode, encode
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.recovery.guest_restore.procedure import RestoreGuests
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import HOUR, vm_config
from tests.support.restore_plans import GIB, free_space
from tests.support.standby import (
    CONFIGS,
    OTHER_UUID,
    PROD_IS_OFF,
    STANDBY_OF_PROD,
    SiteWorld,
    command_report,
    problem_codes,
    procedure_of,
    site_lost,
    two_clusters,
    vm_config_with_identity,
)

TAKEOVER = "guest.restore @all --from prod"
RESTORE_GUEST = "guest.restore 100 --from prod"


def starts(report: PlanReport) -> dict[int, bool]:
    return {row.guest: row.starts for row in report.guests}


def commands(report: PlanReport, step_id: str) -> str:
    return "\n".join(command for step in report.steps if step.id == step_id for command in step.commands)


def message(report: PlanReport, code: str) -> str:
    return next(finding.message for finding in report.findings if finding.code == code)


def advice(report: PlanReport, code: str) -> str:
    return next(finding.commands[-1] for finding in report.findings if finding.code == code).partition(" ")[2]


def add_own_guest(standby: SiteWorld, name: str = "name: monitor\n", status: str = "stopped") -> None:
    standby.add_guest(100, name + vm_config_with_identity(100, bridge="vmbr0", uuid=OTHER_UUID), status=status)


def test_takeover_plan_restores_guests_with_mapped_bridges_and_onboot_off_and_starts_them_in_order() -> None:
    standby = two_clusters()
    standby.other.hold(100, 101, 102, site="dr")

    report = command_report(standby, TAKEOVER)

    assert (report.refusals, problem_codes(report), report.confirmation) == ((), set(), "")
    assert list(starts(report).items()) == [(101, True), (100, True), (102, True)]
    assert "--onboot 0 --net0 virtio=BC:24:11:00:00:00,bridge=vmbr0" in commands(report, "restore/100")
    assert "--onboot 0 --net0 name=eth0,bridge=vmbr0," in commands(report, "restore/102")
    steps = [step.id for step in report.steps if step.id.endswith("/100")]
    assert steps == ["hold/100", "restore/100", "start/100", "release/100"]
    assert "pvefleet cannot stop prod from starting its guests when it returns" in report.impact


def test_takeover_accepts_storage_and_bridge_mappings_as_options_without_a_standby_table() -> None:
    standby = site_lost()
    standby.standby = ()

    report = command_report(
        standby, f"{TAKEOVER} --backups nas --map-storage local-zfs=local-lvm --map-bridge vmbr1=vmbr0"
    )

    assert (report.refusals, problem_codes(report)) == ((), set())
    assert "--storage local-lvm" in commands(report, "restore/100")
    assert "local-lvm" in commands(report, "restore/102")


def test_takeover_procedure_is_unchanged_after_encoding_and_decoding_for_the_journal() -> None:
    procedure = procedure_of(site_lost(), f"{TAKEOVER} {PROD_IS_OFF} --map-storage local-zfs=local-lvm")

    assert decode(RestoreGuests, json.loads(json.dumps(encode(procedure)))) == procedure


@pytest.mark.parametrize(("held_since", "lost"), [(None, HOUR), (2 * HOUR, 0), (600, HOUR - 600)])
def test_takeover_counts_data_loss_only_until_the_original_was_shut_down(held_since: int | None, lost: int) -> None:
    standby = two_clusters() if held_since else site_lost()
    if held_since:
        standby.other.hold(100, site="dr", age=held_since)

    report = command_report(standby, RESTORE_GUEST)

    assert report.guests[0].lost == lost
    assert report.refusals == (("SBY-W-0010:prod",) if held_since and lost else ())


def test_takeover_reports_a_guest_without_a_backup_and_skips_a_guest_deleted_at_the_source() -> None:
    standby = two_clusters()
    standby.other.add_guest(103, vm_config_with_identity(103))
    standby.backup(104, vm_config_with_identity(104))

    report = command_report(standby, f"{TAKEOVER} --start none")

    assert message(report, "GRS-E-0002").startswith("cannot restore guest 103: no backup was found on storage nas")
    assert advice(report, "GRS-I-0020").startswith("guest.restore 104 --from prod")
    assert starts(report) == {100: False, 101: False, 102: False}


def test_takeover_uses_the_source_clusters_backup_although_the_standby_has_a_newer_one_of_that_vmid() -> None:
    standby = site_lost()
    standby.backup(100, vm_config_with_identity(100, uuid=OTHER_UUID), age=60, node="pve01")

    assert command_report(standby, RESTORE_GUEST).guests[0].backup.startswith("nas:")


def write_config_backup(path: Path) -> Path:
    """Write the parts of a file from ``cluster.backup`` that list the guests. VM 103 has no backup."""
    manifest = {"format": 1, "node": "pve01", "name": "20261120-030000-0001", "pve": ""}
    files = {
        f"nodes/pve01/qemu-server/{vmid}.conf": CONFIGS.get(vmid, vm_config_with_identity(vmid))
        for vmid in (100, 101, 103)
    }
    files = {f"etc/pve/{name}": text for name, text in (files | {"ha/resources.cfg": "vm: 101\n"}).items()}
    with tarfile.open(path, "w:gz") as archive:
        for name, text in ({"manifest.json": json.dumps(manifest)} | files).items():
            member = tarfile.TarInfo(f"20261120-030000-0001/{name}")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))
    return path


@pytest.mark.parametrize("is_directory", [False, True])
def test_takeover_reads_the_guest_list_of_a_lost_site_from_its_configuration_backup(
    tmp_path: Path, is_directory: bool
) -> None:
    file = write_config_backup(tmp_path / "pve01.tar.gz")

    report = command_report(site_lost(), f"{TAKEOVER} --config-backup {tmp_path if is_directory else file}")

    assert starts(report) == {101: True, 100: True}
    assert "guest 103" in message(report, "GRS-E-0002")
    assert "102" in message(report, "GRS-I-0020")


def test_a_lost_configuration_backup_does_not_block_the_takeover(tmp_path: Path) -> None:
    standby = site_lost()
    standby.standby = (replace(STANDBY_OF_PROD, config_backup=str(tmp_path / "gone")),)

    report = command_report(standby, TAKEOVER)

    assert (report.refusals, starts(report)) == ((), {101: False, 100: True, 102: True})
    assert "SBY-I-0022" in {finding.code for finding in report.findings}


def silent(prod: SiteWorld) -> None:
    prod.lose()


def answers_ping(prod: SiteWorld) -> None:
    prod.lose(bmc=Power.OFF)
    prod.pinging.add("pve02")


def rejects_login(prod: SiteWorld) -> None:
    prod.lose()
    prod["pve03"].unreachable = UnreachableReason.AUTH_REJECTED


def held(prod: SiteWorld) -> None:
    prod.hold(100, site="dr")


def held_and(fault: Callable[[SiteWorld], object]) -> Callable[[SiteWorld], object]:
    return lambda prod: (held(prod), fault(prod))


def times_out(source: str) -> Callable[[SiteWorld], object]:
    return held_and(lambda prod: prod.answer_all(source, "", 124))


def one_survivor(prod: SiteWorld) -> None:
    prod.lose("pve01", "pve02")
    prod.set_status("stopped", 100)


def moved_to_other_vmid(prod: SiteWorld) -> None:
    held(prod)
    prod.add_guest(200, CONFIGS[100], node="pve02")


def unreadable_config(prod: SiteWorld) -> None:
    moved_to_other_vmid(prod)
    for source in ("guest-configs", "guest-configs-all"):
        prod.answer_all(source, "", 124)


SOURCES: dict[str, tuple[Callable[[SiteWorld], object], str, str]] = {
    "running": (lambda prod: None, "", "SBY-E-0005"),
    "running, but stated to be off": (lambda prod: None, PROD_IS_OFF, "SBY-E-0005"),
    "stopped, but not held": (lambda prod: prod.set_status("stopped", 100), "", "SBY-E-0005"),
    "held, but started by hand": (held_and(lambda prod: prod.set_status("running", 100)), "", "SBY-E-0005"),
    "held, but onboot again": (held_and(lambda prod: prod.edit(100, "onboot: 0", "onboot: 1")), "", "SBY-E-0005"),
    "held, but added to HA": (held_and(lambda prod: prod.add("vm:100", "pve01", exists=False)), "", "SBY-E-0005"),
    "held by node.restore": (lambda prod: prod.hold(100, site=""), "", "SBY-E-0005"),
    "held for a third cluster": (lambda prod: prod.hold(100, site="cloud"), "", "SBY-E-0005"),
    "running under another VMID": (moved_to_other_vmid, "", "SBY-E-0005"),
    "held": (held, "", ""),
    "silent": (silent, "", "EVD-E-0003"),
    "silent, with one statement": (silent, "--off prod-pve01=fire", "EVD-E-0003"),
    "silent, with statements": (silent, PROD_IS_OFF, ""),
    "BMC off": (lambda prod: prod.lose(bmc=Power.OFF), "", ""),
    "BMC unknown": (lambda prod: prod.lose(bmc=Power.UNKNOWN), "", "EVD-E-0003"),
    "BMC on": (lambda prod: prod.lose(bmc=Power.ON), PROD_IS_OFF, "EVD-E-0001"),
    "answers a ping": (answers_ping, PROD_IS_OFF, "EVD-E-0001"),
    "rejects the login": (rejects_login, PROD_IS_OFF, "EVD-E-0001"),
    "held, one node silent": (held_and(lambda prod: prod.lose("pve03")), "", "EVD-E-0003"),
    "held, one node off": (held_and(lambda prod: prod.lose("pve03")), "--off prod-pve03=fire", ""),
    "held, one member unreachable": (
        held_and(lambda prod: setattr(prod["pve03"], "unreachable", UnreachableReason.TIMEOUT)),
        PROD_IS_OFF,
        "EVD-E-0001",
    ),
    "held, one node not in hosts.toml": (held_and(lambda prod: prod.listed.remove("pve03")), "", "SBY-E-0005"),
    "one survivor, not held": (one_survivor, PROD_IS_OFF, "SBY-E-0005"),
    "processes unread": (times_out("guest-processes"), "", "SBY-E-0005"),
    "HA unread": (times_out("guest-ha"), "", "SBY-E-0005"),
    "holds unread": (times_out("held-guests"), "", "SBY-E-0005"),
    "configurations unread": (unreadable_config, "", "SBY-E-0005"),
}


@pytest.mark.slow
@pytest.mark.parametrize("state", SOURCES)
def test_takeover_starts_a_guest_only_if_the_source_cluster_cannot_run_it(state: str) -> None:
    prepare, options, code = SOURCES[state]
    standby = two_clusters()
    prepare(standby.other)

    report = command_report(standby, f"{RESTORE_GUEST} {options}")

    refused = {refusal.partition(":")[0] for refusal in report.refusals}
    assert code in refused if code else (refused, starts(report)) == (set(), {100: True})
    assert not any(finding.acceptable for finding in report.blocking_findings)


def test_takeover_confirmation_repeats_the_statements_that_the_source_nodes_are_off() -> None:
    assert (
        command_report(site_lost(), f"{RESTORE_GUEST} {PROD_IS_OFF}").confirmation
        == "prod-pve01 is off, prod-pve02 is off, prod-pve03 is off"
    )


def test_takeover_with_start_none_needs_no_proof_that_the_source_is_off_and_keeps_the_guest_held() -> None:
    report = command_report(two_clusters(), f"{RESTORE_GUEST} --start none")

    assert (report.refusals, [step.id for step in report.steps]) == ((), ["hold/100", "restore/100"])


COLLISIONS: dict[str, Callable[[SiteWorld], object]] = {
    "stopped guest": add_own_guest,
    "running guest": lambda standby: add_own_guest(standby, status="running"),
    "same name": lambda standby: add_own_guest(standby, "name: web\n"),
    "no identity": lambda standby: standby.add_guest(100, vm_config(100), status="stopped"),
    "held for the source": lambda standby: (add_own_guest(standby), standby.hold(100, site="prod")),
    "record of a deleted guest": lambda standby: (standby.take_over(100), add_own_guest(standby, "name: web\n")),
    "volume": lambda standby: standby.pools.volume("pve03", "vm-100-disk-0"),
    "HA resource": lambda standby: standby.add("vm:100", "pve01", exists=False),
}


@pytest.mark.parametrize("case", COLLISIONS)
def test_takeover_skips_a_guest_whose_vmid_is_in_use_and_the_advised_command_uses_another_vmid(case: str) -> None:
    standby = site_lost()
    COLLISIONS[case](standby)

    report = command_report(standby, TAKEOVER)
    renamed = command_report(standby, advice(report, "SBY-E-0004"))

    assert [step.id for step in report.steps if step.id.endswith("/100")] == ["blocked/100"]
    assert not next(finding for finding in report.findings if finding.code == "SBY-E-0004").acceptable
    assert (renamed.refusals, starts(renamed)) == ((), {10100: True})
    assert "--unique" not in commands(renamed, "restore/10100")
    assert not [step.id for step in renamed.steps if step.id.endswith("/100")]


def test_takeover_is_refused_if_the_configuration_of_the_guest_with_that_vmid_is_unreadable() -> None:
    standby = site_lost()
    standby.take_over(100)
    add_own_guest(standby)
    for source in ("guest-configs", "guest-configs-all"):
        standby.answer_all(source, "", 1)

    report = command_report(standby, RESTORE_GUEST)

    assert report.refusals
    assert not report.guests


@pytest.mark.slow
def test_repeated_takeover_skips_the_guests_that_were_already_taken_over() -> None:
    standby = site_lost()
    standby.take_over(100)

    assert list(starts(command_report(standby, TAKEOVER))) == [101, 102]
    assert problem_codes(command_report(standby, RESTORE_GUEST)) == {"GRS-E-0001"}
    standby.take_over(101)
    standby.take_over(102)
    report = command_report(standby, TAKEOVER)
    assert (report.refusals, report.steps, report.idle) == ((), (), "already taken over: guests 100, 101, 102")


@pytest.mark.slow
def test_a_guest_that_was_taken_over_under_another_vmid_is_not_restored_twice() -> None:
    standby = site_lost()
    add_own_guest(standby)
    standby.take_over(100, 900)

    again, second = command_report(standby, TAKEOVER), command_report(standby, f"{RESTORE_GUEST} --as 901")

    assert (problem_codes(again), list(starts(again))) == (set(), [101, 102])
    assert not second.guests
    assert advice(second, "SBY-E-0004") == "guest.restore 100 --from prod --as 900"


def test_takeover_restores_a_clone_that_shares_its_uuid_with_an_already_taken_over_guest() -> None:
    standby = site_lost()
    standby.take_over(100)
    standby.backup(105, CONFIGS[100].replace("-100-", "-105-"))

    assert starts(command_report(standby, TAKEOVER))[105]


def test_takeover_is_refused_if_the_records_of_earlier_takeovers_cannot_be_read() -> None:
    standby = site_lost()
    standby.take_over(100, 900)
    standby.answer_all("takeovers", "", 124)

    with pytest.raises(Refused, match="pvefleet-takeovers"):
        command_report(standby, TAKEOVER)


def test_takeover_reports_all_bad_input_together() -> None:
    standby = two_clusters()
    standby.backup(100, CONFIGS[100].replace("local-zfs", "tank"), age=60)
    standby.backup(101, CONFIGS[101], age=60, encrypted="ab:cd")
    standby.backup(103, vm_config_with_identity(103))
    standby.backup(104, vm_config_with_identity(104))
    for node in ("pve02", "pve03"):
        free_space(standby, 0, node)
    free_space(standby, 6 * GIB, "pve01")

    report = command_report(standby, "guest.restore @all --from prdo --backups nas --off @prdo=fire")

    assert problem_codes(report) == {"SBY-E-0001", "SBY-E-0003", "GRS-E-0004", "GRS-W-0011"}
    assert report.refusals
    assert message(report, "SBY-E-0003").endswith("dr has no storage tank, bridge vmbr1")


@pytest.mark.parametrize("test", ["", "--test"])
@pytest.mark.parametrize(
    ("options", "expected"),
    [("--from prod --backups usb", {"SBY-E-0002"}), ("--from prdo", {"SBY-E-0001", "SBY-E-0002"})],
)
def test_takeover_is_refused_if_the_backup_storage_or_the_source_cluster_is_unknown(
    options: str, expected: set[str], test: str
) -> None:
    report = command_report(site_lost(), f"guest.restore @all {options} {test}")

    assert {refusal.partition(":")[0] for refusal in report.refusals} >= expected == problem_codes(report)


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("guest.restore 100 --map-bridge a=b", "requires --from"),
        ("guest.restore 100 --from dr", "acts on dr itself"),
        (f"{RESTORE_GUEST} --map-storage tank", "invalid value 'tank'"),
        (f"{RESTORE_GUEST} --map-bridge a=b --map-bridge a=c", "maps a to both"),
        (f"{RESTORE_GUEST} --config-backup /nonexistent/pve01.tar.gz", "cannot read"),
        (f"{RESTORE_GUEST} --off @prod=", "must state how"),
        (f"-H pve01 {RESTORE_GUEST}", "-H cannot select nodes"),
        (f"guest.restore 100 {PROD_IS_OFF}", "no such node"),
        ("guest.shutdown 100 --hold-for dr", "not another cluster"),
    ],
)
def test_invalid_takeover_option_is_a_usage_error(arguments: str, error: str) -> None:
    with pytest.raises(UsageError, match=error):
        command_report(site_lost(), arguments)


def test_restore_test_on_the_standby_is_allowed_while_the_source_runs_and_the_vmid_is_in_use() -> None:
    standby = two_clusters()
    add_own_guest(standby, status="running")
    standby.standby = (Standby("prod", "nas", (("local-zfs", "local-lvm"),)),)

    report = command_report(standby, f"{TAKEOVER} --test")

    assert (report.refusals, problem_codes(report), report.confirmation) == ((), set(), "")
    assert [step.id for step in report.steps if step.id.startswith("test/")] == ["test/100", "test/101", "test/102"]
    assert "--storage local-lvm" in commands(report, "test/100")


def test_restore_without_from_option_does_not_start_a_guest_from_another_clusters_backup_storage() -> None:
    report = command_report(site_lost(), "guest.restore 100 --start all")

    assert (report.refusals, starts(report), report.steps[-1].id) == ((), {100: False}, "restore/100")
    assert "belongs to cluster prod" in report.guests[0].why


def test_restore_without_from_option_does_not_start_a_copy_of_another_clusters_guest() -> None:
    standby = two_clusters()
    standby.bridge = "vmbr1"

    assert starts(command_report(standby, "guest.restore 100 --as 900 --start all")) == {900: False}


def test_restore_without_from_option_does_not_start_a_guest_that_exists_in_another_cluster() -> None:
    standby = two_clusters()
    standby.standby, standby.bridge = (), "vmbr1"

    assert starts(command_report(standby, "guest.restore 100")) == {100: False}


@pytest.mark.parametrize("other_site", ["responds", "is silent", "has a copy that is held"])
def test_guest_restore_starts_the_standbys_own_deleted_guest_whatever_the_state_of_the_other_site(
    other_site: str,
) -> None:
    standby, config = two_clusters(), vm_config_with_identity(100, "onboot: 1\n", bridge="vmbr0", uuid=OTHER_UUID)
    standby.backup(100, config, age=2 * HOUR, node="pve01")
    if other_site == "is silent":
        standby.other.lose()
    elif other_site != "responds":
        standby.other.add_guest(300, config)
        standby.other.hold(300, site="dr", from_backup=True)

    report = command_report(standby, "guest.restore 100")

    assert (report.refusals, starts(report)) == ((), {100: True})
    assert "qmrestore local:" in commands(report, "restore/100")


def after_takeover(*, vmid: int = 100) -> SiteWorld:
    """Return prod, whose original is held. The standby has shut its instance down and backed it up since."""
    standby = two_clusters()
    standby.take_over(100, vmid)
    standby.hold(vmid, site="prod", age=600)
    standby.other.hold(100, site="dr")
    standby.other.backup(vmid, standby.config_text(vmid), age=300)
    prod: SiteWorld = standby.other
    return prod


RETURN = "guest.restore @all --held --from dr --backups nas"


def test_failback_replaces_the_held_original_and_takes_its_bridge() -> None:
    report = command_report(after_takeover(), RETURN)

    assert (report.refusals, problem_codes(report), starts(report), report.guests[0].lost) == (
        (),
        set(),
        {100: True},
        0,
    )
    assert "bridge=vmbr1" in commands(report, "restore/100")
    assert "zfs rename rpool/data/vm-100-disk-0 " in commands(report, "aside/100")
    assert report.confirmation


def test_failback_refuses_a_backup_from_before_the_standbys_shutdown() -> None:
    prod = after_takeover()
    prod.other.hold(100, site="prod", age=60)

    assert command_report(prod, RETURN).refusals == ("SBY-W-0010:dr",)


def test_failback_advises_holding_an_original_guest_that_is_not_held() -> None:
    prod = after_takeover()
    prod.answer_all("held-guests", "")

    report = command_report(prod, "guest.restore 100 --from dr --backups nas")

    assert advice(report, "SBY-E-0004") == "-H @prod guest.shutdown 100 --hold-for dr"


@pytest.mark.slow
def test_failback_finds_a_guest_that_has_another_vmid_on_the_standby() -> None:
    prod = after_takeover(vmid=900)
    add_own_guest(prod.other, status="running")

    report = command_report(prod, RETURN)
    command = advice(report, "SBY-E-0004")
    renamed = command_report(prod, command)

    assert (problem_codes(report), command) == ({"SBY-E-0004"}, "guest.restore 900 --from dr --backups nas --as 100")
    assert (renamed.refusals, starts(renamed)) == ((), {100: True})


@pytest.mark.slow
def test_template_is_restored_and_released_by_a_takeover_and_skipped_by_a_failback() -> None:
    standby, config = two_clusters(), vm_config_with_identity(103, "template: 1\n")
    standby.other.add_guest(103, config, status="stopped")
    standby.backup(103, config)
    standby.other.backup(103, config)

    takeover = command_report(standby, "guest.restore 103 --from prod")
    standby.add_guest(103, config, status="stopped")
    back = command_report(standby.other, "guest.restore @all --from dr --backups nas")

    assert (takeover.refusals, takeover.steps[-1].id) == ((), "release/103")
    assert (back.refusals, problem_codes(back), back.steps) == ((), set(), ())


def test_takeover_refuses_a_backup_as_outdated_if_the_originals_shutdown_is_not_yet_recorded() -> None:
    standby = two_clusters()
    standby.other.hold(100, site="dr", age=int(NOW))

    assert command_report(standby, RESTORE_GUEST).refusals == ("SBY-W-0010:prod",)


def test_takeover_warns_about_a_backup_whose_vmid_the_source_cluster_has_reused() -> None:
    standby = two_clusters()
    standby.other.edit(100, r"uuid=\S+", f"uuid={OTHER_UUID}")

    assert "but that of the guest in prod is" in message(
        command_report(standby, f"{RESTORE_GUEST} --start none"), "GRS-W-0010"
    )


def test_takeover_is_refused_if_the_backup_storage_is_offline() -> None:
    standby = site_lost()
    standby.answer_all("restore-points", "storage nas nfs 1\nerror storage 'nas' is not online\n")

    assert command_report(standby, TAKEOVER).refusals == ("GRS-W-0012:nas",)


@pytest.mark.parametrize(("pinging", "refusals"), [((), ()), (("pve02",), ("EVD-E-0001:prod-pve02",))])
def test_takeover_treats_a_source_node_with_an_unknown_host_key_as_alive_only_if_it_answers_ping(
    pinging: tuple[str, ...], refusals: tuple[str, ...]
) -> None:
    standby = site_lost()
    standby.other.pinging = set(pinging)
    for node in standby.other.nodes.values():
        node.unreachable = UnreachableReason.HOST_KEY_UNKNOWN

    assert command_report(standby, TAKEOVER).refusals[:1] == refusals
