"""The sources that read logs cut options and arguments on the node. Their shell code runs here, on invented logs."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.guests.pending_imports import PROC_ASSIGNMENT
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.facts.section import all_sections
from pvefleet.facts.task_logs import WITHOUT_OPTIONS, without_options
from tests.support.local_sources import run_sources

pytestmark = pytest.mark.clocked

KVM_FAILED = "start failed: command '/usr/bin/kvm -id 100 -name 'web,debug-threads=on' -x hunter2' failed: got timeout"
KVM_CUT = "start failed: command '/usr/bin/kvm <redacted>' failed: got timeout"
UPDATE = "<root@pam> update VM 100: -args hunter2"
BACKUP = "INFO: starting new backup job: vzdump 100 --notes-template hunter2 --mailnotification failure --storage nas"
START, DUMP = (
    f"UPID:pve01:0000000{pid}:00000002:6B000001:{kind}:100:root@pam:" for pid, kind in ((1, "qmstart"), (2, "vzdump"))
)


@pytest.mark.parametrize(
    ("line", "cut"),
    [
        (KVM_FAILED, KVM_CUT),
        (UPDATE, "<root@pam> update VM 100: <redacted>"),
        (BACKUP, "INFO: starting new backup job: <redacted>"),
        ("command '/root/hook.sh a b' failed: exit code 1", "command '/root/hook.sh <redacted>' failed: exit code 1"),
        ("kvm: -fw_cfg name=a,string=hunter2 b: invalid name", "kvm: -fw_cfg <redacted>: invalid name"),
        (f"command 'zfs list' failed, {KVM_FAILED}", f"command 'zfs list' failed, {KVM_CUT}"),
        ("command '/usr/bin/ssh -e none root@192.0.2.1 true' failed: exit code 255", None),
        ("command 'set -o pipefail && pvesm export a | ssh b' failed: exit code 1", None),
        ("command '/root/hook.sh backup-end stop 100' failed: exit code 1", None),
        ("command '/var/lib/vz/snippets/hook.sh 100 pre-start' failed: exit code 1", None),
        ("kvm: -device vfio-pci,host=0000:01:00.0: no such host device", None),
        ("VM 100 qmp command 'query-backup' failed - got timeout", None),
    ],
)
def test_sed_and_python_cut_the_same_text(line: str, cut: str | None) -> None:
    assert without_options(line) == (cut or line)
    assert subprocess.check_output(("sh", "-c", WITHOUT_OPTIONS), input=line, text=True) == (cut or line)


@pytest.fixture
def node(tmp_path: Path) -> Path:
    journal = f"1.0 pve01 pvedaemon[7]: {UPDATE}\n    hunter2\n2.0 pve01 a[7]: {BACKUP}\n3.0 pve01 a[7]: {KVM_FAILED}\n"
    files = {
        "tasks/index": f"{START} 6B000002 {KVM_FAILED}\n{DUMP} 6B000002 job errors\n",
        "tasks/active": f"{START} 1 6B000002 {KVM_FAILED}\n",
        f"tasks/1/{START}": f"+ curl -u ops:hunter2\nkvm: no memory\nTASK ERROR: {KVM_FAILED}\n",
        f"tasks/1/{DUMP}": f"{BACKUP}\nERROR: Backup of VM 100 failed - {KVM_FAILED}\n",
        "detached/one/began": "1\n",
        "detached/one/log": f"{BACKUP}\n{KVM_FAILED}\n",
        "journal": f"{journal}Failed none for hunter2\nAuthentication refused: bad ownership or modes\n",
        "proc/7/comm": "pvesm\n",
        "proc/7/cmdline": "perl\0/usr/sbin/pvesm\0add\0cifs\0nas\0--password\0hunter2\0",
        "proc/8/comm": "zfs\n",
        "proc/8/cmdline": "zfs\0recv\0--\0rpool/vm-100-disk-0\0",
        "uptime": "1.0 1.0\n",
        "units/none": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.parametrize(
    ("name", "kept"),
    [
        ("task-history", f"{START} 6B000002 {KVM_CUT}\n"),
        ("recent-boot-tasks", KVM_CUT),
        ("ha-tasks", f"{START} 1 6B000002 error\n"),
        ("guest-task-logs", f"| kvm: no memory\n| TASK ERROR: {KVM_CUT}\n"),
        ("backup-tasks", f"nas 100 {KVM_CUT}"),
        ("detached-tasks", f"said {KVM_CUT}"),
        ("unit-journals", KVM_CUT),
        ("ssh-journal", "Authentication refused: bad ownership or modes"),
        ("pending-imports", "8 zfs recv -- rpool/vm-100-disk-0"),
    ],
)
def test_a_source_prints_the_error_but_no_secret(node: Path, name: str, kept: str) -> None:
    source = next(source for section in all_sections().values() for source in section.sources if source.name == name)
    shell = source.shell.replace(PROC_ASSIGNMENT, f"proc={node}/proc\n")
    paths = {"/var/log/pve/tasks": "tasks", FOLDER: "detached", "/run/systemd/units": "units", "/proc/uptime": "uptime"}
    for path, local in paths.items():
        shell = shell.replace(path, str(node / local))
    shims = f"journalctl() {{ cat {node}/journal; }}; systemctl() {{ echo inactive; }}\n"

    answer = run_sources(replace(source, shell=shims + shell, seconds=60)).by_name[name]

    assert (answer.exit, answer.stderr) == (0, b"")
    assert kept in answer.stdout.decode()
    assert b"hunter2" not in answer.stdout
