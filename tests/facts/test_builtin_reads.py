"""Sources that read small files with shell builtins, run by a real shell."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.host import machine
from pvefleet.facts.pve import ha, pmxcfs
from pvefleet.facts.pve.pmxcfs import Pmxcfs
from pvefleet.facts.quorum import corosync
from pvefleet.facts.sources import Answer, Answers, Source
from tests.support.local_sources import run_sources
from tests.support.waiting import HANG_TIMEOUT_SECONDS


def run_with(sources: Sequence[Source], name: str, replacements: dict[str, object]) -> Answers:
    source = next(source for source in sources if source.name == name)
    shell = source.shell
    for old, new in replacements.items():
        shell = shell.replace(old, str(new))
    return run_sources(replace(source, shell=shell, seconds=HANG_TIMEOUT_SECONDS))


@pytest.mark.parametrize("other_mounts", [0, 39, 40, 500])
@pytest.mark.parametrize("mounted", [True, False])
def test_the_probe_finds_pmxcfs_anywhere_in_the_mount_table(tmp_path: Path, other_mounts: int, mounted: bool) -> None:
    table = "tmpfs /run tmpfs rw 0 0\n" * other_mounts + "/dev/fuse /etc/pve fuse rw 0 0\n" * mounted
    (tmp_path / "mounts").write_text(table)
    (tmp_path / ".version").write_text("{\n}\n")
    (tmp_path / "local").symlink_to("nodes/pve01")
    paths: dict[str, object] = {"/proc/self/": f"{tmp_path}/", "/etc/pve/": f"{tmp_path}/"}

    assert pmxcfs.pmxcfs(run_with([pmxcfs.PROBE], "pmxcfs", paths)).value == Pmxcfs(mounted, writable=mounted)

    (tmp_path / ".version").unlink()
    assert (pmxcfs.pmxcfs(run_with([pmxcfs.PROBE], "pmxcfs", paths)).or_none is None) == mounted


@pytest.mark.parametrize(
    ("line", "queried"), [("  device {", True), ("\tdevice{", True), ("  # device {", False), ("  device: x", False)]
)
def test_the_qdevice_is_queried_only_if_it_is_configured(tmp_path: Path, line: str, queried: bool) -> None:
    (tmp_path / "corosync.conf").write_text(f"quorum {{\n{line}\n  }}\n}}\n")

    answers = run_with(corosync.SOURCES, "qdevice", {"/etc/corosync": tmp_path, "corosync-qdevice-tool": "false"})

    assert (corosync.qdevice(answers) is not None) == queried


def test_pve_version_is_read_from_pvecfg_with_pveversion_as_the_fallback(tmp_path: Path) -> None:
    paths = {"/usr/share/perl5/PVE": tmp_path, ") pveversion": ") echo fallback"}
    assert run_with(machine.SOURCES, "pveversion", paths).by_name["pveversion"] == Answer(0, b"fallback\n", b"")

    (tmp_path / "pvecfg.pm").write_text(
        "sub version {\n    return '9.0.3';\n}\n\nsub version_text {\n    return '9.0.3/025864202ebb6109';\n}\n"
    )
    stdout = run_with(machine.SOURCES, "pveversion", paths).by_name["pveversion"].stdout

    assert stdout.startswith(b"pve-manager/9.0.3/025864202ebb6109 (running kernel: ")


def test_the_watchdog_source_prints_the_identity_and_the_configured_module(tmp_path: Path) -> None:
    (tmp_path / "identity").write_text("Software Watchdog\n")
    (tmp_path / "pve-ha-manager").write_text("#WATCHDOG_MODULE=old\nWATCHDOG_MODULE=ipmi_watchdog")
    paths: dict[str, object] = dict.fromkeys(("/run", "/sys/class/watchdog/watchdog0", "/etc/default"), tmp_path)

    answer = run_with(ha.SOURCES, "ha-watchdog", paths).by_name["ha-watchdog"]

    assert answer == Answer(0, b"released\nSoftware Watchdog\nmodule ipmi_watchdog\n", b"")


@pytest.mark.parametrize("content", [b"", b"first \\ \n\n second\n", b"first\nunterminated"])
def test_ha_tasks_source_prints_the_active_task_file_unchanged(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "active").write_bytes(content)

    answers = run_with(ha.SOURCES, "ha-tasks", {"/var/log/pve/tasks": tmp_path})

    assert answers.by_name["ha-tasks"] == Answer(0, content, b"")


def test_ha_tasks_source_fails_if_the_active_task_file_is_unreadable(tmp_path: Path) -> None:
    (tmp_path / "active").mkdir()

    assert run_with(ha.SOURCES, "ha-tasks", {"/var/log/pve/tasks": tmp_path}).by_name["ha-tasks"].exit == 1
