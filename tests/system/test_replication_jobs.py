"""Tests that the replication tasks really replicate data and never overwrite unreplicated data without consent."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.client import Lab
from tests.system.conftest import CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

DISK = "rpool/data/vm-103-disk-0"
DEVICE = f"/dev/zvol/{DISK}"
"""The disk of VM 103 on pve01, which has no replication job in a new lab."""
FILE = """\
[[copies]]
guests = "103"
nodes = ["pve01", "pve02"]
schedule = "hourly"

[[copies]]
guests = "101"
nodes = ["pve02", "pve03"]

[[copies]]
guests = "105"
nodes = ["pve01", "pve03"]
schedule = "hourly"
rate = 50
"""


def write(lab: Lab, node: str, text: str) -> None:
    assert lab.exec(node, ["dd", f"of={DEVICE}", "conv=notrunc", "status=none"], stdin=text.encode())[0] == 0


def read(lab: Lab, node: str, count: int) -> str:
    return lab.exec(node, ["head", "-c", str(count), DEVICE])[1].decode()


def log(lab: Lab) -> str:
    """Return the log of the last run of job 103-0."""
    return lab.exec("pve01", ["cat", "/var/log/pve/replicate/103-0"])[1].decode()


@pytest.mark.story(
    "replication.create",
    "replication.run",
    "replication.disable",
    "replication.enable",
    "replication.schedule",
    "replication.update",
    "replication.apply",
    "replication.delete",
)
def test_replication_job_can_be_created_run_updated_disabled_enabled_and_deleted(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    def fab(*argv: str, exit_: int = 0) -> CommandResult:
        result = operator.fab(*argv, PVEFLEET_STATE=str(tmp_path / "state"))
        assert result.exit == exit_, (argv, result.out, result.err)
        return result

    write(lab, "pve01", "orders of today")
    created = fab("replication.create", "103", "pve02", "--schedule", "hourly", "--comment", "by a test", "--yes")
    assert "pvesr create-local-job 103-0 pve02 --schedule hourly --comment 'by a test'" in created.err
    fab("replication.run", "103-0", "--yes")
    assert read(lab, "pve02", 15) == "orders of today"

    fab("replication.schedule", "103-0", "*/10", "--yes")
    fab("replication.update", "103-0", "--schedule", "hourly", "--rate", "50", "--yes")
    fab("replication.update", "103-0", "--rate", "none", "--yes")
    row = lab.exec("pve01", ["sed", "-n", "/103-0/,/^$/p", "/etc/pve/replication.cfg"])[1].decode()
    assert "schedule hourly" in row
    assert "rate" not in row

    # Write to the replica while the job is disabled, as the guest's previous node would have done.
    fab("replication.disable", "103-0", "--yes")
    write(lab, "pve02", "ORDERS")
    refused = fab("replication.enable", "103-0", "--yes", exit_=3)
    assert "JOB-E-0005:103-0" in refused.err
    assert read(lab, "pve02", 15) == "ORDERS of today"
    accepted = ("--yes", "--accept", "JOB-E-0005:103-0=a test wrote it")
    fab("replication.enable", "103-0", *accepted)
    fab("replication.run", "103-0", *accepted)
    assert read(lab, "pve02", 15) == "orders of today"
    assert "incremental sync" in log(lab), "only what has changed since"
    assert "full sync" not in log(lab)

    file = tmp_path / "copies.toml"
    file.write_text(FILE)
    assert "Nothing to do on lab" in fab("replication.apply", str(file)).out
    file.write_text(FILE.replace("hourly", "*/30", 1))
    fab("replication.apply", str(file), "--yes")
    assert "Nothing to do on lab" in fab("replication.apply", str(file)).out

    unconfirmed = fab("replication.delete", "103-0", "--yes", exit_=3)
    assert "delete the replica of 103-0" in unconfirmed.err
    fab("replication.delete", "103-0", "--confirm", "delete the replica of 103-0")
    assert lab.exec("pve02", ["zfs", "list", DISK])[0] != 0
    assert read(lab, "pve01", 15) == "orders of today"
    assert b"103-0" not in lab.exec("pve01", ["pvesr", "list"])[1]
