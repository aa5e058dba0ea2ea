"""Follow the printed advice on a lab: after a reinstallation, for a replica that barely fits, and after a recovery."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from lab import scenes
from lab.client import Lab
from lab.launch import free_block
from tests.support.labs import stop_shared_labs
from tests.support.waiting import poll_until
from tests.system.conftest import CHANGE_SECONDS, FIRST_BLOCK, CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture
def start_lab(tmp_path: Path) -> Iterator[Callable[..., Lab]]:
    """Return a function that starts a lab for this test alone."""
    stop_shared_labs()
    with ExitStack() as stack:

        def start(**options: object) -> Lab:
            lab = Lab.up(tmp_path / "lab", block=free_block(FIRST_BLOCK), haste=2.5, tied=True, **options)
            stack.callback(lab.down)
            return lab

        yield start


def follow(operator: Operator, command: str, *options: str) -> CommandResult:
    """Run a pvefleet command as it was printed."""
    return operator.fab(*shlex.split(command)[1:], *options, seconds=CHANGE_SECONDS)


def first_command(result: CommandResult) -> str:
    return str(result.document["findings"][0]["commands"][0])


def until_status_is_ok(operator: Operator) -> CommandResult:
    """Run the first command of status until status finds no problem."""
    for _ in range(3):
        if (status := operator.status()).exit == 0:
            break
        follow(operator, first_command(status), "--yes")
    return operator.status()


def test_a_guest_whose_disks_were_lost_in_a_reinstallation_runs_from_its_replica(start_lab: Callable[..., Lab]) -> None:
    lab = start_lab(ha=False)
    operator = Operator(lab.hosts_toml)
    scenes.shell(lab, "pve02", "until pvesr run --id 101-0; do sleep 1; done")
    scenes.reinstall(lab, "pve02")

    status = operator.until(("CLU-E-0002", "pve02"), others=True)
    preflight = follow(operator, first_command(status), "--json")
    join = follow(operator, first_command(preflight), "--yes")
    recovery = first_command(operator.until(("REP-E-0026", "101"), others=True))
    text = follow(operator, recovery, "--plan", "--json").document["confirmation"]
    recovered = follow(operator, recovery, "--confirm", text)

    assert "disks are missing for guests 101, 104" in preflight.out
    assert (join.exit, recovered.exit) == (0, 0), join.err + recovered.err
    assert "guest.start" not in join.out
    assert "running" in scenes.shell(lab, "pve03", "qm status 101")


@pytest.mark.parametrize("nodes", [3, 2])
def test_a_reinstalled_member_rejoins_and_its_onboot_guest_runs(start_lab: Callable[..., Lab], nodes: int) -> None:
    lab = start_lab(nodes=nodes, ha=False)
    operator = Operator(lab.hosts_toml)
    scenes.shell(lab, "pve02", "qm create 120 --onboot 1 --scsi0 local-zfs:1 && qm start 120")
    scenes.reinstall(lab, "pve02", "pool")

    status = operator.until(("CLU-E-0002", "pve02"), others=True)
    preflight = follow(operator, first_command(status), "--json")
    join = follow(operator, first_command(preflight), "--yes")

    assert "REP-W-0004" not in dict(status.findings)
    assert "all their disks exist" in preflight.out
    assert join.exit == 0, join.out + join.err
    assert re.findall(r"\[(\d/\d)\] (?:already )?done", join.err) == ["1/4", "2/4", "3/4", "4/4"]
    last_line = join.out.splitlines()[-1]
    assert last_line == "next: fab guest.start 120"
    start = follow(operator, last_line.removeprefix("next: "), "--yes")
    assert start.exit == 0, start.out + start.err
    assert "running" in scenes.shell(lab, "pve02", "qm status 120")
    assert (final := until_status_is_ok(operator)).exit == 0, final.out


def test_a_replica_that_would_fill_its_pool_needs_an_acceptance(start_lab: Callable[..., Lab]) -> None:
    lab = start_lab(ha=False)
    operator = Operator(lab.hosts_toml)
    disk = "zfs create -V 30G rpool/data/vm-120-disk-0 && qm create 120 --scsi0 local-zfs:vm-120-disk-0,size=30G"
    scenes.shell(lab, "pve02", disk)
    scenes.shell(lab, "pve03", "zfs create -V 68G rpool/data/ballast")

    refused = operator.fab("replication.create", "120", "pve03", "--plan", "--json")
    accepted = operator.fab("replication.create", "120", "pve03", "--plan", "--json", "--accept", "JOB-E-0003=urgent")

    assert refused.document["refusals"] == ["JOB-E-0003:pve03"]
    assert accepted.exit == 0
    assert re.search(r"rpool on pve03 from 6\d% to (9[6-9]|100)%", accepted.document["impact"][0])


def test_status_and_ha_status_give_consistent_replication_advice_after_an_ha_recovery(
    start_lab: Callable[..., Lab],
) -> None:
    lab = start_lab()
    operator = Operator(lab.hosts_toml)
    scenes.shell(
        lab,
        "pve03",
        "set -e; pct create 120 local:vztmpl/x.tar.gz --rootfs local-zfs:1; pct start 120; "
        "pvesr create-local-job 120-0 pve01; pvesr create-local-job 120-1 pve02; "
        "until pvesr run --id 120-0 && pvesr run --id 120-1; do sleep 1; done; ha-manager add ct:120; "
        "until ha-manager status | grep -q 'ct:120.*started'; do sleep 1; done",
    )
    lab.kill("pve03")

    status = poll_until(operator.status, lambda result: "120" in str(fixes_of(result, "REP-W-0027")), 120.0)
    ha_status = operator.fab("ha.status", "--json")

    ((message, fix),) = fixes_of(status, "REP-W-0027")
    assert "120" in message
    assert "lost-node" in fix
    assert "REP-W-0009" not in dict(status.findings)
    assert "First bring pve03 back" not in status.out + ha_status.out


def fixes_of(result: CommandResult, code: str) -> list[tuple[str, str]]:
    """Return the message and the fix of each finding with this code."""
    return [(finding["message"], finding["fix"]) for finding in result.document["findings"] if finding["code"] == code]
