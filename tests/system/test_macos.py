"""Tests for a workstation that lacks Linux-only system calls or runs out of file descriptors."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.other_systems import MACOS
from tests.support.package import ROOT
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def test_a_status_and_a_change_work_without_linux_calls(operator: Operator) -> None:
    status = operator.run("fab", "cluster.status", "--json", **MACOS)
    assert (status.exit, status.document["nodes_read"], status.findings) == (0, 3, [])

    for task in ("snapshot.create", "snapshot.delete"):
        change = operator.run("fab", task, "100", "from-a-mac", "--yes", **MACOS)
        assert change.exit == 0, change.out + change.err


def test_running_out_of_file_descriptors_is_reported_as_a_workstation_error(operator: Operator, tmp_path: Path) -> None:
    variables = {**os.environ, "PVEFLEET_HOSTS": str(operator.hosts), "PVEFLEET_STATE": str(tmp_path)}
    exits = set()
    for limit in (5, 6, 7, 8, 64):
        argv = ["sh", "-c", f'ulimit -n {limit}; exec "$@"', "sh", sys.executable, "-m", "pvefleet", "cluster.status"]
        status = subprocess.run(argv, cwd=ROOT, env=variables, capture_output=True, text=True, timeout=60, check=False)
        exits.add(status.returncode)
        if status.returncode:
            assert (status.stdout, "Traceback" in status.stderr) == ("", False), status.stderr
            assert "on this host: Too many open files" in status.stderr
    assert exits == {0, 1}


def test_the_workstation_confirms_a_dead_node_without_linux_calls(operator: Operator, lab: Lab) -> None:
    lab.kill("pve02")
    operator.until(("NOD-E-0001", "pve02"), others=True)

    statement = ("--confirm", "pve02 is off", "--reason", "the plug is pulled")
    evidence = operator.run("fab", "node.evidence", "pve02", *statement, **MACOS)

    assert evidence.exit == 0, evidence.out + evidence.err
    assert "no response to any probe from workstation" in " ".join(evidence.out.split())
