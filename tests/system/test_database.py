"""Tests that a damaged pmxcfs database is detected, and repaired from peers, a local copy or a backup."""

from __future__ import annotations

from collections.abc import Iterator
from inspect import getsource
from pathlib import Path

import pytest

from lab import database_faults
from lab.client import Lab
from lab.scenes import power_off, shell
from pvefleet.features.agent import single_file
from tests.support.labs import mark_lab_for_replacement
from tests.system.conftest import CHANGE_SECONDS, Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

NODE = "pve02"
GUESTS = "cat /etc/pve/nodes/*/*/[0-9]*.conf"


@pytest.fixture
def prepared(operator: Operator, lab: Lab) -> Iterator[Operator]:
    """An operator who can log in to pve02 without pmxcfs."""
    assert operator.fab("node.prepare", NODE, "--yes").exit == 0
    yield operator
    lab.exec(NODE, ["rm", "-rf", "/etc/ssh/pvefleet", "/etc/ssh/sshd_config.d/00-pvefleet.conf"])
    lab.exec(NODE, ["systemctl", "reload", "ssh"])


def damage(lab: Lab, fault: str) -> None:
    shell(lab, NODE, "systemctl stop pve-cluster")
    argv = ["python3", "-", fault, "/var/lib/pve-cluster/config.db"]
    assert lab.exec(NODE, argv, stdin=getsource(database_faults).encode())[0] == 0
    assert lab.exec(NODE, ["systemctl", "start", "pve-cluster"])[0] != 0


@pytest.mark.story("node.repair-db")
def test_repair_db_replaces_a_damaged_pmxcfs_database_from_the_peers(
    prepared: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = shell(lab, NODE, GUESTS)
    damage(lab, "bad-page")

    status = prepared.until(("PMX-E-0001", NODE), others=True)
    check = prepared.fab("node.check-db", "--json")
    prepared.change(tmp_path, "node.repair-db", NODE)

    assert "its database is damaged" in status.out
    assert (check.exit, check.findings) == (5, [("CDB-E-0001", NODE)])
    assert shell(lab, NODE, GUESTS) == before
    assert wait_until_healthy(prepared, lab)


@pytest.mark.parametrize("scope", [(), ("--alone",)])
def test_repair_db_works_from_the_console_of_a_node_that_refuses_ssh_logins(
    scope: tuple[str, ...], operator: Operator, lab: Lab
) -> None:
    before, program = shell(lab, NODE, GUESTS), ["python3", "-I", "-S", "/root/pvefleet.pyz", *scope]
    assert lab.exec(NODE, ["sh", "-c", f"cat >{program[3]}"], stdin=single_file.build_from_running_program())[0] == 0
    damage(lab, "unknown-type")

    assert lab.exec(NODE, [*program, "node.check-db", NODE], timeout=60)[0] == 5
    repair = [*program, "node.repair-db", NODE, "--yes"]
    # Without /etc/pve, the node cannot verify the host keys of its peers.
    status, *output = lab.exec(NODE, [*repair, "--accept", "CDB-W-0009=test"], timeout=CHANGE_SECONDS)

    assert status == 0, output
    assert shell(lab, NODE, GUESTS) == before
    assert wait_until_healthy(operator, lab)


def test_repair_db_on_the_last_node_uses_a_repaired_copy_or_a_backup_file(
    prepared: Operator, lab: Lab, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    before, passphrase = shell(lab, NODE, GUESTS), tmp_path / "passphrase"
    passphrase.write_text("correct horse\n")
    with_passphrase = ("--passphrase-file", str(passphrase))
    backup = prepared.fab("cluster.backup", "--to", str(tmp_path / "backups"), "--with-secrets", *with_passphrase)
    assert backup.exit == 0, backup.out + backup.err
    (file,) = tmp_path.glob(f"backups/**/{NODE}.tar.gz.enc")
    power_off(lab, "pve01")
    power_off(lab, "pve03")
    repair = ("node.repair-db", NODE, "--confirm", f"repair {NODE}")
    risks = ("--accept", "CDB-W-0009=test", "--accept", "CDB-W-0010=test")

    for fault, options in (("missing-directory", ()), ("bad-page", ("--backup", str(file), *with_passphrase))):
        damage(lab, fault)
        plan = prepared.fab(*repair[:2], *options, "--plan", "--json")
        accepts = [argument for code, _ in plan.findings for argument in ("--accept", f"{code}=test")]
        result = prepared.fab(*repair, *options, *accepts, seconds=CHANGE_SECONDS)

        assert set(accepts) <= set(risks if options else ())
        assert result.exit == 0, result.out + result.err
        # The guests of a backup are held.
        assert shell(lab, NODE, GUESTS) == (before.replace("onboot: 1", "onboot: 0") if options else before)
        assert prepared.fab("node.check-db", NODE).exit == 0
