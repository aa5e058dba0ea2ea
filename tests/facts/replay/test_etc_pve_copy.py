"""``--offline`` with a plain copy or a tar file of /etc/pve."""

from __future__ import annotations

import json
import os
import re
import tarfile
from pathlib import Path

import pytest

from fabfile import ns
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Severity
from pvefleet.core.report import ClusterReport
from pvefleet.facts.replay import file_limits, offline, saved_files
from pvefleet.facts.replay.file_format import FileFormat
from pvefleet.features.drill.view import drill_page
from pvefleet.features.ha.status_command import ha_status
from pvefleet.features.runbooks.drill_command import run_drill
from pvefleet.features.status.check import checked_sections
from tests.support.etc_pve import SECRET, STORAGES, write_etc_pve, write_files
from tests.support.forked import pvefleet
from tests.support.offline_reports import NOT_CHECKED, RECOVERIES, check, codes, fleet_of, shell

QDEVICE = "device {\nmodel: net\nvotes: 1\nnet {\nalgorithm: ffsplit\nhost: 192.0.2.5\n}\n}"
DISARMED = '"disarm": {"mode": "freeze", "state": "disarmed"}'
VM_100 = "nodes/pve01/qemu-server/100.conf"


@pytest.fixture
def pve(tmp_path: Path) -> Path:
    return write_etc_pve(tmp_path / "etc/pve")


def problems(report: ClusterReport) -> list[str]:
    return [finding.code for finding in report.findings if finding.severity is not Severity.INFO]


@pytest.mark.parametrize("release", [8, 9])
@pytest.mark.parametrize(
    "command",
    [
        "cp -r etc/pve copy",
        "cp -a etc/pve copy",
        "mkdir copy; cp -a etc/pve copy/",
        "mkdir copy; cp -a --parents etc/pve copy/",
        "cp -rL etc/pve copy",  # as scp -r
        "cp -r etc/pve copy; find copy -type l -delete",  # as rsync -r
        "mkdir copy; cp -r etc/pve/* copy",
        "mkdir copy; cp -rL etc/pve/* copy",
        "tar czf copy etc/pve",
        "tar cjf copy etc/pve",
        "tar cJf copy etc/pve",
        'tar cPf copy "$PWD/etc/pve"',
        "tar cf copy -C etc/pve .",
        "tar cf copy --exclude=priv --exclude='*.key' -C etc pve",
        "tar chf copy --sort=name -C etc pve",
        "mkdir etc/corosync; cp etc/pve/corosync.conf etc/corosync; tar czf copy etc",
    ],
)
def test_every_kind_of_copy_gives_the_same_findings_and_drill(tmp_path: Path, command: str, release: int) -> None:
    write_etc_pve(tmp_path / "etc/pve", release)
    shell(f"{command}; rm -r etc", tmp_path)

    drill = run_drill(fleet_of(tmp_path / "copy"), "")

    assert codes(check(tmp_path / "copy")) == codes(drill) == [NOT_CHECKED]
    assert [(row.vmid, row.way, row.target) for row in drill.guests] == RECOVERIES


@pytest.mark.slow
@pytest.mark.parametrize("task", [name for name in ns.task_names if ns[name].reads and name != "cluster.logs"])
def test_no_report_warns_about_a_healthy_copy_or_prints_a_secret(pve: Path, tmp_path: Path, task: str) -> None:
    arguments = {"snapshot.config": ("100", "base"), "ha.what-if": ("--lost", "pve02")}
    arguments |= dict.fromkeys(("runbook.show", "runbook.print"), ("lost-node",))
    add_quorum_option(pve, QDEVICE.replace("ffsplit", "lms").replace("votes: 1\n", ""))
    write_files(pve, {"storage.cfg": f"{STORAGES}\nrbd: ceph\n\tpool rbd\n\tcontent images\n"})
    write_files(pve, {"nodes/pve03/qemu-server/104.conf": "lock: backup\nscsi0: ceph:vm-104-disk-0\n"})

    result = pvefleet(task, *arguments.get(task, ()), "--offline", str(pve), "--json", HOME=str(tmp_path))

    findings = json.loads(result.out)["findings"]
    assert [
        found["message"] for found in findings if found["severity"] != "info" and found["code"] != NOT_CHECKED
    ] == []
    assert SECRET not in result.out + result.err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "claim"),
    [("cluster.acme-status", "none"), ("snapshot.orphans", "No orphaned"), ("ha.what-if --lost pve02", "GUESTS NOW")],
)
def test_report_does_not_show_unread_state_as_none(pve: Path, command: str, claim: str) -> None:
    output = pvefleet(*command.split(), "--offline", str(pve), HOME=str(pve.parent)).out

    assert NOT_CHECKED in output
    assert claim not in output


def add_quorum_option(pve: Path, option: str) -> None:
    conf = pve / "corosync.conf"
    conf.write_text(conf.read_text().replace("quorum {", f"quorum {{\n{option}"))


def test_secret_files_are_not_opened(pve: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_files(pve, {"ha/fence.cfg": SECRET})
    shell("tar cf ../copy .", pve)
    opened: list[Path] = []
    monkeypatch.setattr(file_limits, "read", lambda file: opened.append(file) or file.read_bytes())

    facts = fleet_of(pve).facts(*checked_sections())

    assert pve / "storage.cfg" in opened
    assert [file for file in opened if file.read_text() == SECRET] == []
    assert SECRET not in repr(facts)
    saved = saved_files.read_saved_files(pve.parent / "copy", FileFormat.TAR)
    assert SECRET.encode() not in [file.data for file in saved.files.values()]


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("rm jobs.cfg", "no backup job covers 4 guests"),
        ("rm ha/rules.cfg", "no replica of its disks: pve01"),
        ("sed -i /ring1/d corosync.conf", "only one link"),
        ("echo '}' >>corosync.conf", "syntax error"),
        (f"rm {VM_100}", "the guest does not exist"),
        (r"printf '\tnodes pve01\n' >>storage.cfg", "pvesm set nas --nodes pve01,pve02"),
        ("sed -i '4,$d' replication.cfg", "replication.create 102 pve01"),
        ("mkdir nodes/old", "old is not a node of the cluster"),
        ("mkdir nodes/old; mv nodes/pve03/qemu-server nodes/old", "still owns 1 guest"),
    ],
)
def test_check_finds_a_fault_in_the_configuration(pve: Path, command: str, message: str) -> None:
    shell(command, pve)

    assert message in repr(check(pve).findings)


@pytest.mark.parametrize(
    ("command", "vmid", "way", "obstacle"),
    [
        ("rm jobs.cfg", 103, "unknown", "no backup job"),
        ("sed -i s/pbs/local/ jobs.cfg", 103, "unknown", "no backup job"),
        ("sed -i s/size=8G/backup=0/ qemu-server/103.conf", 103, "backup", "not in the backup: scsi0"),
        ("sed -i '1i hostpci0: 01:00' qemu-server/103.conf", 103, "backup", "hostpci0 is a passed-through"),
        (r"sed -i 's/^pbs: pbs/&\n\tdisable/' storage.cfg", 103, "backup", "pbs is disabled"),
        ("sed -i '1i lock: create' lxc/102.conf", 102, "failover", "is locked (create)"),
        ("echo 'mp0: nas:102/vm-102-disk-1.raw,mp=/a' >>lxc/102.conf", 102, "failover", "(mp0) are current"),
        (f"sed -i 's/^{{/&{DISARMED},/' ha/manager_status", 100, "ha", "HA is disarmed"),
        ("sed -i s/^cifs:/linstor:/ storage.cfg", 100, "unknown", "whether storage nas is shared"),
        ("echo junk >replication.cfg", 102, "unknown", "replication.cfg could not be read"),
        (r"printf '\tdisable 1\n' >>replication.cfg", 102, "failover", "102-0 is disabled"),
        ("sed -i s/pve03/pve01/ ha/rules.cfg", 101, "ha", "pve01 has no replica"),
        (r"printf '\tstate disabled\n' >>ha/resources.cfg", 101, "ha", "resource is disabled"),
        (r"printf '\tnodes pve01\n' >>storage.cfg", 100, "ha", "nas is not active"),
        (f"sed -i '1i hostpci0: mapping=gpu' {VM_100}", 100, "ha", "no device on pve03"),
        ("rm storage.cfg", 102, "unknown", "local-zfs is not defined"),
    ],
)
def test_drill_names_a_blocker_in_the_configuration(
    pve: Path, command: str, vmid: int, way: str, obstacle: str
) -> None:
    shell(command, pve)

    report = run_drill(fleet_of(pve), "")

    row = next(row for row in report.guests if row.vmid == vmid)
    assert row.way == way
    assert obstacle in row.obstacles[0]
    assert ("DRL-W-0004", str(vmid)) in [(finding.code, finding.subject) for finding in report.findings]


@pytest.mark.parametrize(("vmid", "command"), [("102", "replication.create 102 pve01"), ("103", "/cluster/backup")])
def test_drill_says_how_to_protect_a_guest_without_any_job(pve: Path, vmid: str, command: str) -> None:
    shell("rm jobs.cfg replication.cfg", pve)

    finding = next(finding for finding in run_drill(fleet_of(pve), "").findings if finding.subject == vmid)

    assert finding.code == "DRL-W-0004"
    assert finding.commands[-1].endswith(command)


def test_drill_accepts_a_device_that_is_mapped_on_the_target(pve: Path) -> None:
    write_files(pve, {VM_100: "hostpci0: mapping=gpu\n", "mapping/pci.cfg": "gpu\n\tmap id=10de:1,node=pve03\n"})

    assert [(row.vmid, row.obstacles) for row in run_drill(fleet_of(pve), "pve01").guests] == [(100, ())]


def test_drill_does_not_show_a_configured_recovery_as_verified(pve: Path) -> None:
    report = run_drill(fleet_of(pve), "")

    assert {(row.age_seconds, row.recovery_seconds) for row in report.guests} == {(None, None)}
    assert "<strong>4</strong> guests unknown" in drill_page(report)


@pytest.mark.parametrize(
    ("option", "needed"),
    [("", ["pve02", "pve03"]), (QDEVICE, []), ("two_node: 1", []), ("auto_tie_breaker: 1", ["pve02"])],
)
def test_drill_counts_the_configured_votes_of_two_nodes(pve: Path, option: str, needed: list[str]) -> None:
    shell("rm -r nodes/pve01 ha", pve)
    write_files(pve, {"corosync.conf": re.sub(r"node \{[^}]*pve01[^}]*\}", "", (pve / "corosync.conf").read_text())})
    add_quorum_option(pve, option)

    findings = run_drill(fleet_of(pve), "").findings

    assert [finding.subject for finding in findings if finding.code != NOT_CHECKED] == needed


def test_file_times_do_not_make_the_ha_services_look_dead(pve: Path) -> None:
    report = ha_status(fleet_of(pve))

    assert (report.manager.state.name, {node.agent for node in report.nodes}) == ("UNKNOWN", {None})


def test_standalone_host_is_never_reported_as_healthy(pve: Path) -> None:
    shell("rm -r .members local corosync.conf replication.cfg ha nodes/pve0[12]/qemu-server", pve)

    assert check(pve).here == "pve03"
    assert problems(check(pve)) == problems(check(pve, "SNP")) == [NOT_CHECKED]
    with pytest.raises(Refused, match="standalone"):
        run_drill(fleet_of(pve), "")


def test_copy_without_directories_has_unknown_guests(pve: Path) -> None:
    shell("mkdir ../copy; cp * ../copy || true", pve)

    (finding,) = check(pve.parent / "copy").findings

    assert "guests and HA" in finding.evidence[0]


@pytest.mark.parametrize("is_packed", [False, True])
@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("ln -sf priv/shadow.cfg jobs.cfg", "is a link"),
        ("rm -r ha; ln -s priv ha", "is a link"),
        ("rm jobs.cfg; mkfifo jobs.cfg", "special file"),
        ("rm corosync.conf", "has no corosync.conf"),
        (f"cp {VM_100} qemu-server/", "two configurations of guest 100"),
        ("rm -r .members *; touch notes", "has no Proxmox VE configuration"),
    ],
)
def test_unusable_copy_is_refused(pve: Path, command: str, reason: str, is_packed: bool) -> None:
    shell(f"{command}; tar cf ../copy .", pve)

    with pytest.raises(UsageError, match=reason):
        offline.load(pve.parent / "copy" if is_packed else pve)


@pytest.mark.parametrize(
    ("command", "reason"),
    [("tar cPf copy ../etc/pve", "invalid path"), ("cp -a pve old; tar cf copy pve old", "more than one")],
)
def test_unusable_archive_is_refused(pve: Path, command: str, reason: str) -> None:
    shell(command, pve.parent)

    with pytest.raises(UsageError, match=reason):
        offline.load(pve.parent / "copy")


def test_archive_that_is_cut_between_two_files_is_refused(pve: Path) -> None:
    shell("tar cf copy pve", pve.parent)
    with tarfile.open(copy := pve.parent / "copy") as archive:
        os.truncate(copy, archive.getmembers()[-1].offset)

    with pytest.raises(UsageError, match="is incomplete"):
        offline.load(copy)


@pytest.mark.parametrize("limit", ["MAX_FILES", "MAX_CONFIGS"])
def test_directory_above_a_limit_is_refused(pve: Path, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(file_limits, limit, 10)

    with pytest.raises(UsageError, match="exceeds the limit"):
        offline.load(pve)


def test_live_directory_is_refused(pve: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saved_files, "_LIVE", pve)

    for path in (pve, pve.parent):
        with pytest.raises(UsageError, match="directly"):
            offline.load(path)
