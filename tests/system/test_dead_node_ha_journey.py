"""The way from HA's recovery of replicated guests back to their repaired node, on a lab, by the last lines alone."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from lab.client import Lab
from lab.scenes import shell
from tests.advice.lab_backend import LabBackend, running_nodes
from tests.journeys import operator as journeys
from tests.journeys.dead_node import MAX_COMMANDS
from tests.support.labs import wants_systemd
from tests.support.rehearsals import rehearsal
from tests.support.variants import Guest, Variant
from tests.system.conftest import SETTLE_SECONDS, Operator

pytestmark = [pytest.mark.lab, pytest.mark.systemd, pytest.mark.timeout(900)]

HOME, SURVIVORS = "pve03", ("pve01", "pve02")
GUESTS = (Guest(104, HOME, replica="pve01", ha=True), Guest(105, HOME, replica="pve01", ha=True, container=True))
# A run fails while another task holds the guest's lock.
_REPLICATE = "for try in $(seq 30); do pvesr run --id $1 && exit; sleep 1; done; exit 1"
_AWAIT_FAILED_RUNS = f"while pvesr status | grep -qE 'local/{HOME} .* (SYNCING|OK)$'; do sleep 2; done"


def disk(guest: Guest, prefix: str = "") -> str:
    if guest.container:
        return f"/rpool/data/{prefix}subvol-{guest.vmid}-disk-0/orders"
    return f"/dev/zvol/rpool/data/{prefix}vm-{guest.vmid}-disk-0"


def nodes_running(lab: Lab, guest: Guest) -> list[str]:
    status = ["pct" if guest.container else "qm", "status", str(guest.vmid)]
    return [node for node in running_nodes(lab) if b"running" in lab.exec(node, status)[1]]


def write(lab: Lab, text: str) -> None:
    for guest in GUESTS:
        (node,) = nodes_running(lab, guest)
        shell(lab, node, f"echo order-{text} >>{disk(guest)}")


def read(lab: Lab, node: str, path: str) -> list[str]:
    return re.findall(r"order-(\w+)", shell(lab, node, f"cat {path}"))


def replicate(lab: Lab) -> None:
    for job in (f"{guest.vmid}-{number}" for guest in GUESTS for number in range(len(SURVIVORS))):
        shell(lab, HOME, _REPLICATE, job)


def not_running_on(lab: Lab, *allowed: str) -> list[str]:
    found = {guest.vmid: nodes_running(lab, guest) for guest in GUESTS}
    return [f"{vmid} runs on {nodes}" for vmid, nodes in found.items() if len(nodes) != 1 or nodes[0] not in allowed]


def disabled_jobs(lab: Lab) -> list[str]:
    return re.findall(r"(?m)^(\d+-\d+) .* no$", shell(lab, SURVIVORS[0], "pvesr list"))


def wait_for_members(lab: Lab, count: int) -> None:
    script = f"until corosync-quorumtool -s | grep -q '^Total votes: *{count}$'; do sleep 0.5; done"
    shell(lab, SURVIVORS[0], script, seconds=SETTLE_SECONDS)


def test_last_lines_protect_the_data_of_recovered_ha_guests_and_bring_them_home(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    second_jobs = tuple(f"{HOME}# pvesr create-local-job {guest.vmid}-1 pve02 --schedule yearly" for guest in GUESTS)
    # With two jobs, the former owner is recognized by its uptime, which only a lab with real systemd resets at a boot.
    variant = Variant({"guests": 0, "systemd": wants_systemd(request)}, GUESTS, second_jobs)
    with rehearsal("lost-node", tmp_path, variant) as rehearsed:
        lab, workstation = rehearsed.lab, Operator(rehearsed.lab.hosts_toml)
        operator = journeys.Operator(LabBackend(lab, workstation, {}), settle_seconds=1.0, timeout=120.0)
        write(lab, "replicated")
        replicate(lab)
        write(lab, "unreplicated")
        lab.kill(HOME)
        wait_for_members(lab, 2)

        rescue = operator.reach(lambda: not_running_on(lab, *SURVIVORS))
        print(rescue)
        write(lab, "rescued")
        # A run that still tries to reach the dead node would make the operator wait for longer than its timeout.
        for node in SURVIVORS:
            shell(lab, node, _AWAIT_FAILED_RUNS, seconds=300)
        protection = operator.follow()
        print(protection)
        assert len(disabled_jobs(lab)) == len(GUESTS)
        lab.start(HOME)
        wait_for_members(lab, 3)
        workstation.until(("FOV-W-0040", HOME), others=True, states={HOME: "online"})
        way_back = operator.reach(lambda: not_running_on(lab, HOME) + disabled_jobs(lab))
        print(way_back)

        write(lab, "home")
        replicate(lab)
        for guest in GUESTS:
            assert read(lab, HOME, disk(guest, "salvage-*-")) == ["replicated", "unreplicated"]
            assert [read(lab, node, disk(guest)) for node in lab.names] == [["replicated", "rescued", "home"]] * 3
        assert workstation.until().findings == []
        assert len(rescue.commands) <= MAX_COMMANDS
        assert sum("replication.disable" in command for command in (*rescue.commands, *protection.commands)) == 1
        assert len(way_back.commands) <= 1 + MAX_COMMANDS
