"""The sources for backup jobs, tasks and listings, run by a real shell on files in Proxmox VE's formats."""

from __future__ import annotations

import json
import os
import time
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.backup_jobs import BACKUP_JOBS, BACKUP_TASKS, BackupJob
from pvefleet.facts.backups import BACKUP_LIST, CACHED_BACKUP_LIST, BackupList
from pvefleet.facts.section import PollAnswers, Section
from pvefleet.facts.sources import ParseCache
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
    {"volid": f"pbs:backup/{kind}/{vmid}/2026-11-{time}Z", "format": f"pbs-{kind}", "vmid": vmid, "size": 99} | more
    for kind, vmid, time, more in (
        ("ct", 101, "19T21:00:02", {"verification": {"state": "ok"}}),
        ("ct", 101, "20T21:00:02", {"verification": {"state": "failed"}}),
        ("vm", 100, "20T21:00:01", {}),
        ("vm", 100, "21T03:20:00", {"size": 1}),
        ("vm", 100, "19T21:00:01", {}),
    )
]


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for directory in ("pve", "tasks", "bin"):
        (tmp_path / directory).mkdir()
    members = "".join(f'  "pve0{n}": {{ "id": {n}, "online": 1, "ip": "10.0.0.{n}"}},\n' for n in (3, 2, 1))
    (tmp_path / "pve/.members").write_text(members)
    (tmp_path / "pve/storage.cfg").write_text(STORAGE_CFG)
    (tmp_path / "pve/local").symlink_to("nodes/pve01")
    (tmp_path / "bin/pvesm").write_text(f'#!/bin/sh\necho "$2" >>{tmp_path}/calls\n. {tmp_path}/list-"$2"\n')
    (tmp_path / "bin/pvesm").chmod(0o755)
    (tmp_path / "bin/pvesh").write_text('#!/bin/sh\nexec pvesm list "$(echo "$2" | cut -d / -f 5)"\n')
    (tmp_path / "bin/pvesh").chmod(0o755)
    for storage, rows in {"pbs": json.dumps(PBS_SNAPSHOTS), "local": "", "nas": ""}.items():
        (tmp_path / f"list-{storage}").write_text(f"printf %s '{rows}'")
    return tmp_path


def answers(node: Path, section: Section, list_seconds: int = 20) -> PollAnswers:
    (source,) = section.sources
    shell = source.shell.replace("/etc/pve", f"{node}/pve").replace("/var/log/pve", str(node))
    shell = shell.replace("/run/", f"{node}/").replace(" iflag=direct", "")
    shell = shell.replace("SECONDS=20\n", f"SECONDS={list_seconds}\n")
    result = run_sources(replace(source, shell=f"PATH={node}/bin:$PATH\n{shell}"))
    return PollAnswers.from_answers(result, frozenset(), ParseCache())


def listing(node: Path, section: Section = BACKUP_LIST, list_seconds: int = 20) -> BackupList:
    parsed = BACKUP_LIST.parse(answers(node, section, list_seconds))
    assert parsed.value is not None, parsed
    return parsed.value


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

    read = answers(node, BACKUP_TASKS)

    assert {(attempt.storage, attempt.vmid): attempt.error for attempt in BACKUP_TASKS.parse(read).value or ()} == {
        ("pbs", 100): "",
        ("pbs", 101): "VM is locked (a - b)",
        ("pbs", 102): "unexpected status",
        ("nas", None): "could not activate storage 'nas': storage 'nas' is not online",
        ("", 103): "unexpected status",
    }
    assert "SECRET" not in repr(read)


@pytest.mark.parametrize(
    ("name", "listed", "delegated"), [("pve01", {"local", "pbs"}, ("nas",)), ("pve02", {"local", "nas"}, ("pbs",))]
)
def test_each_shared_backup_storage_is_listed_by_only_one_node(
    node: Path, name: str, listed: set[str], delegated: tuple[str]
) -> None:
    (node / "pve/local").unlink()
    (node / "pve/local").symlink_to(f"nodes/{name}")

    found = listing(node)

    assert (set(found.listed_at), found.delegated, found.disabled) == (listed, delegated, ("usb",))
    assert set((node / "calls").read_text().split()) == listed


def test_a_listing_has_only_the_newest_finished_and_undamaged_backup_of_each_guest(node: Path) -> None:
    assert {backup.volid for backup in listing(node).backups.found} == {
        "pbs:backup/ct/101/2026-11-19T21:00:02Z",
        "pbs:backup/vm/100/2026-11-20T21:00:01Z",
    }


def test_hung_or_failing_backup_storage_does_not_prevent_listing_the_others(node: Path) -> None:
    (node / "pve/storage.cfg").write_text("nfs: hung\n\tcontent backup\n\npbs: down\n\npbs: pbs\n")
    (node / "list-hung").write_text("exec sleep 60")
    (node / "list-down").write_text("echo 'connection refused' >&2; exit 255")

    found = listing(node, list_seconds=2)

    assert found.errors == {"hung": "pvesm list timed out", "down": "connection refused"}
    assert (found.backups.unread, set(found.listed_at)) == (("hung", "down"), {"pbs", "local"})


def test_periodic_polls_list_a_backup_storage_once_an_hour(node: Path) -> None:
    first, second = listing(node, CACHED_BACKUP_LIST), listing(node, CACHED_BACKUP_LIST)
    os.utime(node / "pvefleet-backups/pbs", (time.time() - 3700,) * 2)
    listing(node, CACHED_BACKUP_LIST)

    assert first == second
    assert sorted((node / "calls").read_text().split()) == ["local", "pbs", "pbs"]
