"""Tests that one ``cluster.backup`` file and the guest backups rebuild a cluster after all nodes were reinstalled."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from lab.scenes import shell
from pvefleet.engine.journal import Entry, read_entries, read_header
from pvefleet.features.runbooks.rehearse_command import new_fault_filter, remaining_faults
from pvefleet.features.runbooks.run_report import journaled_runbook
from tests.support import lost_cluster
from tests.support.rehearsals import RECOVERY_METHODS, Rehearsal, rehearsal
from tests.support.waiting import poll_until, wait_for_script
from tests.system.conftest import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

RUNBOOK = "cluster-lost"


def healthy_settings(site: Rehearsal) -> set[str]:
    """Return the settings before the disaster, when every guest is running."""
    before = lost_cluster.cluster_settings(site.lab)
    assert len(site.markers) == len(lost_cluster.GUESTS)
    for guest in lost_cluster.GUESTS:
        assert f"{guest.node}: {guest.vmid} running" in before
    return before


def assert_rebuilt(site: Rehearsal, before: set[str]) -> None:
    after = poll_until(lambda: lost_cluster.cluster_settings(site.lab), before.__eq__, 60)
    assert after == before, f"lost: {sorted(before - after)}; new: {sorted(after - before)}"
    site.assert_markers()
    wait_for_script(site.lab, "pve01", "ha-manager status | grep -F 'service vm:200 (pve01, started)'")
    for guest in (guest for guest in lost_cluster.GUESTS if guest.replica):
        shell(site.lab, guest.node, f"timeout 60 sh -c 'until pvesr run --id {guest.vmid}-0; do sleep 1; done'")
        assert f"-{guest.vmid}-disk-" in shell(site.lab, guest.replica, "zfs list -H -o name")


@pytest.mark.parametrize("method", RECOVERY_METHODS)
def test_cluster_lost_runbook_restores_every_guest_with_its_data_and_settings(method: str, tmp_path: Path) -> None:
    with rehearsal(RUNBOOK, tmp_path, lost_cluster.VARIANT) as site:
        before = healthy_settings(site)

        site.run(method)

        assert_rebuilt(site, before)


def journals(workstation: Path, procedure: str) -> list[tuple[Path, tuple[Entry, ...]]]:
    """Return the directory and the entries of each run of *procedure* that *workstation* has a journal of."""
    return [
        (journal.parent, read_entries(journal.read_text()))
        for journal in sorted(workstation.rglob("runs/*/journal"))
        if (header := journal.with_name("header")).exists() and read_header(header.read_text()).procedure == procedure
    ]


def run_until_killed(site: Rehearsal, workstation: Path, argv: list[str], kill_at: tuple[str, str] | None) -> int:
    """Run the program. Kill it and its children when it starts a step of a procedure, given by the start of its ID."""
    variables = {**site.product_lab.environment.variables, "PVEFLEET_STATE": str(workstation)}
    command = [Path(sys.executable).with_name("fab"), *argv]
    with subprocess.Popen(
        command, cwd=ROOT, env=variables, stdin=subprocess.DEVNULL, start_new_session=True
    ) as process:
        try:
            while process.poll() is None and not (kill_at and has_started(workstation, *kill_at)):
                time.sleep(0.1)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    return process.returncode


def has_started(workstation: Path, procedure: str, step: str) -> bool:
    entries = (entry for _, entries in journals(workstation, procedure) for entry in entries)
    return any(entry.step.startswith(step) and entry.phase == "intent" for entry in entries)


KILL_POINTS = (("node.restore", "join/"), ("guest.restore", "restore/"))


def test_rebuild_continues_on_another_workstation_after_each_kill(tmp_path: Path) -> None:
    with rehearsal(RUNBOOK, tmp_path, lost_cluster.VARIANT) as site:
        before, fault = healthy_settings(site), site.inject_runbook_fault()
        argv = ["runbook.run", RUNBOOK, "--yes", *(f"--set={setting}" for setting in fault.settings)]
        kills = list(KILL_POINTS)

        while code := run_until_killed(
            site, workstation := tmp_path / f"pc{len(kills)}", argv, next(iter(kills), None)
        ):
            ((directory, entries),) = journals(workstation, "runbook.run")
            argv = ["run.resume", directory.name, "--yes"]
            if code == -signal.SIGKILL:
                del kills[0]
                continue
            last = next(entry for entry in reversed(entries) if entry.step)
            assert last.awaits, json.dumps([entry.line for entry in entries[-5:]], indent=1)
            if last.awaits == f"{last.step} done":
                steps = journaled_runbook(read_header((directory / "header").read_text())).steps
                site.product_lab.simulate_manual_step(steps[int(last.step) - 1])
            argv.append(f"--confirm={last.awaits}")

        assert kills == []
        assert remaining_faults(site.product_lab, new_fault_filter(fault.earlier_findings)) == ()
        assert_rebuilt(site, before)
