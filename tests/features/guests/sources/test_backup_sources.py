"""The sources for backup jobs, tasks and listings, run by a real shell on files in Proxmox VE's formats."""

from __future__ import annotations

import json
import os
import time
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.backup.backups import (
    BACKUP_LIST,
    BACKUPS,
    CACHED_BACKUP_LIST,
    BackupScope,
    BackupStorages,
)
from pvefleet.facts.backup.jobs import BACKUP_JOBS, BACKUP_TASKS, BackupJob, jobs_output
from pvefleet.facts.replay.older_outputs import current_form
from pvefleet.facts.section import PollAnswers, Section
from pvefleet.facts.sources import Answer, ParseCache
from tests.support.local_sources import run_sources

pytestmark = pytest.mark.clocked

JOBS_CFG = """\
vzdump: nightly
\tcomment token SECRET
\tschedule 21:00
\tall 1
\tenabled 1
\texclude 101,102
\texclude-path /a
\texclude-path /b
\tmailto SECRET@example.com
\tnotes-template {{guestname}} SECRET
\tscript /root/SECRET.sh
\tstorage pbs

realm-sync: ldap
\tenabled 0
\tschedule daily

vzdump: paused
\tschedule sun 01:00
\tenabled 0
\tnode pve02
\tpool prod/web
"""
VZDUMP_CRON = """\
# cluster wide vzdump cron schedule
PATH="/usr/sbin:/usr/bin:/sbin:/bin"

0 2 * * 6           root vzdump 100 103 --notes-template 'it'\\''s --node SECRET' --bwlimit 500 --storage nas --quiet 1
15 3 * * *           root #vzdump --exclude '104 105' --mailto SECRET@example.com --dumpdir /mnt/usb
#0 4 * * *           root vzdump 999
"""
STORAGE_CFG = """\
dir: local
\tpath /var/lib/vz
\tcontent iso,backup

zfspool: tank
\tcontent images

pbs: pbs
\tserver 192.0.2.9

nfs: nas
\tcontent backup
\tnodes pve03,pve02

dir: usb
\tdisable
\tcontent backup

dir: elsewhere
\tcontent backup
\tnodes pve03
"""
PBS_SNAPSHOTS = [
    {"volid": f"pbs:backup/{kind}/{vmid}/2026-11-{time}Z", "format": f"pbs-{kind}", "vmid": vmid, "size": 99}
    | {"subtype": "lxc" if kind == "ct" else "qemu", "ctime": 5, "notes": "SECRET"}
    | more
    for kind, vmid, time, more in (
        ("ct", 101, "19T21:00:02", {"verification": {"state": "ok"}}),
        ("ct", 101, "20T21:00:02", {"verification": {"state": "failed"}}),
        ("vm", 100, "20T21:00:01", {}),
        ("vm", 100, "21T03:20:00", {"size": 1}),
        ("vm", 100, "19T21:00:01", {}),
    )
]
PVESM_RECORDING = b"""\
zone +0100
disabled usb
delegated nas
Volid Format Type Size VMID
local:backup/vzdump-qemu-100-2026_01_02-01_00_00.vma.zst vma.zst backup    4510 100
local:backup/vzdump-qemu-100-keep.vma vma backup 5 100
local:backup/renamed.vma vma backup 5
listed local 1767400000
pbs:backup/ct/101/2026-01-02T00:30:00Z pbs-ct backup 99 101
pbs:backup/ct/101/2026-01-03T00:30:00Z pbs-ct backup 1 101
provider:backup/a raw backup - 101
provider:b raw backup ~5 102
unread inactive
unread down
error down connection refused
"""


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for directory in ("pve", "tasks", "bin"):
        (tmp_path / directory).mkdir()
    members = "".join(f'  "pve0{n}": {{ "id": {n}, "online": 1, "ip": "10.0.0.{n}"}},\n' for n in (3, 2, 1))
    (tmp_path / "pve/.members").write_text(members)
    (tmp_path / "pve/storage.cfg").write_text(STORAGE_CFG)
    (tmp_path / "pve/local").symlink_to("nodes/pve01")
    pvesh = 'storage=$(echo "$2" | cut -d / -f 5)\necho "$storage" >>calls\n. "./list-$storage"'
    (tmp_path / "bin/pvesh").write_text(f"#!/bin/sh\ncd {tmp_path}\n{pvesh}\n")
    (tmp_path / "bin/pvesh").chmod(0o755)
    for storage, rows in {"pbs": json.dumps(PBS_SNAPSHOTS), "local": "[]", "nas": "[]"}.items():
        (tmp_path / f"list-{storage}").write_text(f"printf %s '{rows}'")
    return tmp_path


def answers(node: Path, section: Section, list_seconds: int = 20) -> PollAnswers:
    (source,) = section.sources
    shell = source.shell.replace("/etc/pve", f"{node}/pve").replace("/var/log/pve", str(node))
    shell = shell.replace("/run/", f"{node}/").replace(" iflag=direct", "")
    shell = shell.replace("SECONDS=20\n", f"SECONDS={list_seconds}\n")
    result = run_sources(replace(source, shell=f"PATH={node}/bin:$PATH\n{shell}"))
    return PollAnswers.from_answers(result, frozenset(), ParseCache())


def listing(node: Path, section: Section = BACKUP_LIST, list_seconds: int = 20) -> BackupStorages:
    parsed = (BACKUPS if section is BACKUPS else BACKUP_LIST).parse(answers(node, section, list_seconds))
    assert parsed.or_none is not None, parsed
    return parsed.value


def listed_storages(found: BackupStorages) -> set[str]:
    return {storage.storage for storage in found.listings if storage.backups is not None and storage.listed_at}


def volids(found: BackupStorages) -> set[str]:
    return {backup.volid for storage in found.listings for backup in storage.backups or ()}


def add_task(node: Path, number: int, status: str, *log: str, vmid: str = "") -> None:
    upid = f"UPID:pve01:0000{number:04X}:00001234:6B0000{number:X}7:vzdump:{vmid}:root@pam:"
    (node / "tasks/7").mkdir(exist_ok=True)
    (node / "tasks/7" / upid).write_text("".join(f"{line}\n" for line in log))
    with (node / "tasks/index").open("a") as index, (node / "tasks/active").open("a") as active:
        index.write(f"{upid} 6B0000{number:X}9 {status}\n" if status else "")
        active.write(f"{upid} 1 6B0000{number:X}9 {status}\n" if status else f"{upid} 0\n")


def test_backup_jobs_are_read_from_jobs_cfg_and_vzdump_cron_without_secrets(node: Path) -> None:
    assert BACKUP_JOBS.parse(answers(node, BACKUP_JOBS)).value == ()
    (node / "pve/jobs.cfg").write_text(JOBS_CFG)
    (node / "pve/vzdump.cron").write_text(VZDUMP_CRON)

    read = answers(node, BACKUP_JOBS)

    none = frozenset[int]()
    assert BACKUP_JOBS.parse(read).value == (
        BackupJob("nightly", True, "", none, True, frozenset({101, 102}), "", "pbs", ""),
        BackupJob("paused", False, "prod/web", none, False, none, "pve02", "", ""),
        BackupJob("vzdump.cron:1", True, "", frozenset({100, 103}), False, none, "", "nas", ""),
        BackupJob("vzdump.cron:2", False, "", none, True, frozenset({104, 105}), "", "", "/mnt/usb"),
    )
    assert "SECRET" not in repr(read)


def test_saved_job_files_give_the_same_jobs_as_the_source_on_a_node(node: Path) -> None:
    (node / "pve/jobs.cfg").write_text(JOBS_CFG)
    (node / "pve/vzdump.cron").write_text(VZDUMP_CRON)
    live = answers(node, BACKUP_JOBS)

    output = jobs_output(JOBS_CFG.encode(), VZDUMP_CRON.encode())

    assert BACKUP_JOBS.parse(replace(live, by_name={"backup-jobs": Answer(0, output, b"")})) == BACKUP_JOBS.parse(live)


def test_vzdump_task_logs_give_the_last_result_for_each_guest_and_storage(node: Path) -> None:
    start = "INFO: starting new backup job: vzdump --all 1 --mailto SECRET --storage pbs"
    begin, done = "INFO: Starting Backup of VM {} (qemu)".format, "INFO: Finished Backup of VM {} (00:01:00)".format
    failed = "ERROR: Backup of VM {} failed - {}".format
    add_task(node, 1, "job errors", start, begin(100), failed(100, "repaired since"), begin(101), done(101))
    add_task(node, 2, "job errors", start, begin(100), done(100), begin(101), failed(101, "VM is locked (a - b)"))
    add_task(node, 3, "unexpected status", start, begin(102), vmid="102")
    add_task(node, 4, "could not activate storage 'nas': storage 'nas' is not online")
    add_task(node, 5, "unexpected status", "ERROR: can't acquire lock '/var/run/vzdump.lock' - got timeout", vmid="103")
    add_task(node, 6, "", start, begin(100))
    tar = "INFO: tar: x.tmp: Cannot open: Permission denied"
    add_task(
        node, 7, "job errors", start, begin(104), tar, failed(104, "exit code 2"), begin(105), failed(105, "other")
    )

    read = answers(node, BACKUP_TASKS)

    assert {(attempt.storage, attempt.vmid): attempt.error for attempt in BACKUP_TASKS.parse(read).value or ()} == {
        ("pbs", 100): "",
        ("pbs", 101): "VM is locked (a - b)",
        ("pbs", 102): "unexpected status",
        ("nas", None): "could not activate storage 'nas': storage 'nas' is not online",
        ("", 103): "unexpected status",
        ("pbs", 104): "tar: x.tmp: Cannot open: Permission denied; exit code 2",
        ("pbs", 105): "other",
    }
    assert "SECRET" not in repr(read)


def test_vzdump_task_that_fails_after_its_last_guest_is_a_failure_of_the_task(node: Path) -> None:
    error = "command '/root/sync.sh job-end' failed: exit code 1"
    log = ("INFO: Starting Backup of VM 100 (qemu)", "INFO: Finished Backup of VM 100 (00:01:00)")
    add_task(node, 1, error, "INFO: starting new backup job: vzdump 100 --storage pbs", *log, vmid="100")

    attempts = BACKUP_TASKS.parse(answers(node, BACKUP_TASKS)).value

    assert {attempt.vmid: attempt.error for attempt in attempts} == {100: "", None: error}


@pytest.mark.parametrize(
    ("name", "listed", "delegated"), [("pve01", {"local", "pbs"}, ("nas",)), ("pve02", {"local", "nas"}, ("pbs",))]
)
def test_each_shared_backup_storage_is_listed_by_only_one_node(
    node: Path, name: str, listed: set[str], delegated: tuple[str]
) -> None:
    (node / "pve/local").unlink()
    (node / "pve/local").symlink_to(f"nodes/{name}")

    found = listing(node)

    assert (listed_storages(found), found.delegated, found.disabled) == (listed, delegated, ("usb",))
    assert set((node / "calls").read_text().split()) == listed


def test_for_a_drill_a_node_lists_every_shared_storage_that_it_may_use(node: Path) -> None:
    (node / "pve/local").unlink()
    (node / "pve/local").symlink_to("nodes/pve02")

    assert listed_storages(listing(node, BACKUPS)) == {"local", "nas", "pbs"}


def test_a_listing_has_only_the_newest_finished_and_the_newest_undamaged_backup_of_each_guest(node: Path) -> None:
    found = listing(node)

    assert volids(found) == {
        "pbs:backup/ct/101/2026-11-19T21:00:02Z",
        "pbs:backup/ct/101/2026-11-20T21:00:02Z",
        "pbs:backup/vm/100/2026-11-20T21:00:01Z",
    }
    failed = [backup.volid for backup in found.listings[1].backups or () if backup.verification == "failed"]
    assert failed == ["pbs:backup/ct/101/2026-11-20T21:00:02Z"]
    assert "SECRET" not in repr(answers(node, BACKUP_LIST))


def test_a_renamed_archive_does_not_hide_the_previous_backup(node: Path) -> None:
    names = [f"local:backup/vzdump-qemu-100-2026_11_{end}.vma" for end in ("19-21_00_00", "20-21_00_00-keep")]
    items = [{"volid": name, "format": "vma", "subtype": "qemu", "vmid": 100, "ctime": 5} for name in names]
    (node / "list-local").write_text(f"echo '{json.dumps(items)}'")

    found = listing(node)

    assert names[0] in volids(found)
    assert found.listings[0].undated == {names[1]: 100}


@pytest.mark.parametrize("output", ["", "{}", "[{}]"])
def test_a_storage_with_an_unparsable_listing_is_unread(node: Path, output: str) -> None:
    (node / "list-pbs").write_text(f"printf %s '{output}'")

    assert listing(node).unread == ("pbs",)


def test_hung_or_failing_backup_storage_does_not_prevent_listing_the_others(node: Path) -> None:
    (node / "pve/storage.cfg").write_text("nfs: hung\n\tcontent backup\n\npbs: down\n\npbs: pbs\n")
    (node / "list-hung").write_text("exec sleep 60")
    (node / "list-down").write_text("echo 'connection refused' >&2; exit 255")

    found = listing(node, list_seconds=2)

    errors = {storage.storage: storage.error for storage in found.listings if storage.error}
    assert errors == {"hung": "the listing timed out", "down": "connection refused"}
    assert (found.unread, listed_storages(found)) == (("hung", "down"), {"pbs", "local"})


def test_periodic_polls_list_a_backup_storage_once_an_hour(node: Path) -> None:
    first, second = listing(node, CACHED_BACKUP_LIST), listing(node, CACHED_BACKUP_LIST)
    os.utime(node / "pvefleet-backups/pbs.out", (time.time() - 3700,) * 2)
    listing(node, CACHED_BACKUP_LIST)

    assert first == second
    assert sorted((node / "calls").read_text().split()) == ["local", "pbs", "pbs"]


@pytest.mark.parametrize("scope", [BACKUPS, BACKUP_LIST], ids=str)
def test_a_recording_of_pvesm_list_keeps_its_backups_and_its_unread_storages(scope: BackupScope) -> None:
    found = scope.parse(
        PollAnswers({scope.name: Answer(0, current_form(scope.name, PVESM_RECORDING), b"")}, 0, 0)
    ).value

    assert found is not None
    by_name = {storage.storage: storage for storage in found.listings}
    backups = [backup for storage in found.listings for backup in storage.backups or ()]
    assert [(backup.storage, backup.vmid, backup.type, backup.taken, backup.size) for backup in backups] == [
        ("local", 100, "qemu", 1767312000, 4510),
        ("pbs", 101, "lxc", 1767313800, 99),
    ]
    assert [vmid for storage in found.listings for vmid in storage.undated.values()] == [100, 101, 102]
    assert (found.disabled, found.delegated, found.unread) == (("usb",), ("nas",), ("inactive", "down"))
    assert by_name["down"].error == "connection refused"
    assert by_name["local"].listed_at == 1767400000
