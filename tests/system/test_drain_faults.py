"""Nodes that are emptied and rebooted while something goes wrong: no guest is lost, and no node is fenced."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.changing import Changing, resume, standing_still
from tests.support.corosync_lab import sh
from tests.support.labs import replace_later
from tests.support.scenarios.lab_drain_faults import SPARE
from tests.support.scenarios.lab_ha import RESOURCES, Ha, ha, is_well, lab_cluster, read
from tests.support.scenarios.lab_maintenance import NODE, SETTLES, running
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]

MANY = "pve01"
"""Two machines run there, both under HA."""
REFUSED = 3
INTERRUPTED = 130

Whole = Callable[..., None]


@pytest.fixture
def whole(lab: Lab, ha: Ha) -> Whole:
    """Wait until all is as it was before the test, and each node was booted as often as is said here, else never."""
    before, boots, resources = running(lab), ha.boots(), read(lab, RESOURCES)

    def check(**rebooted: int) -> None:
        ha.until(is_well)
        assert wait_until(lambda: running(lab) == before, SETTLES), (running(lab), before)
        assert read(lab, RESOURCES) == resources
        assert {name: count - boots[name] for name, count in ha.boots().items() if count != boots[name]} == rebooted

    return check


@contextmanager
def bound(lab: Lab, *, managed: bool) -> Iterator[None]:
    """Have 101 run with a device of its node, and 104 with an ISO that no other node has."""
    orders = [
        "mkdir -p /var/lib/vz/template/iso && touch /var/lib/vz/template/iso/a.iso",
        "qm set 101 --hostpci0 0000:01:00.0",
        "qm set 104 --ide2 local:iso/a.iso,media=cdrom",
        *(f"qm start {vmid}" for vmid in (101, 104)),
        *(f"ha-manager add vm:{vmid} --state started" for vmid in (101, 104) if managed),
    ]
    for order in orders:
        code, said = sh(lab, SPARE, order)
        assert code == 0, (order, said)
    try:
        yield
    finally:
        for vmid, key in ((101, "hostpci0"), (104, "ide2")):
            sh(lab, SPARE, f"ha-manager remove vm:{vmid}; qm stop {vmid}; qm set {vmid} --delete {key}")


@pytest.mark.parametrize("managed", [False, True], ids=["plain", "under-ha"])
def test_who_is_bound_to_the_node_keeps_everybody_there_until_it_may_be_shut_down(
    operator: Operator, lab: Lab, ha: Ha, tmp_path: Path, managed: bool
) -> None:
    boots = ha.boots()
    with bound(lab, managed=managed):
        ha.until(is_well)
        before = running(lab)

        for allowed in ((), ("--eject",)):
            refused = operator.fab("node.drain", SPARE, *allowed, "--yes", PVEFLEET_STATE=str(tmp_path / "none"))
            assert refused.exit == REFUSED, refused.err
            assert "blocked by DRN-E-0001" in refused.err
            assert f"cannot be migrated off {SPARE}" in refused.err
        assert running(lab) == before
        assert "a.iso" in sh(lab, SPARE, "qm config 104")[1]
        assert ha.until(is_well).node(SPARE)["maintenance"] == "no"

        drained = operator.change(tmp_path / "one", "node.drain", SPARE, "--eject", "--stop-rest")
        left = running(lab)
        assert left.keys() == before.keys() - {101}, (drained["steps"], read(lab, "/etc/pve/ha/manager_status"))
        assert SPARE not in left.values()

        operator.change(tmp_path / "two", "node.undrain", SPARE)
        assert wait_until(lambda: running(lab) == before, SETTLES), (running(lab), before)
        ha.until(is_well)
    assert ha.boots() == boots


@pytest.mark.parametrize(
    ("task", "step", "phase"),
    [
        ("node.drain", "move/", "intent"),
        ("node.drain", "left/", "waiting"),
        ("node.reboot", "maintenance/", "intent"),
        ("node.reboot", "reboot/", "waiting"),
        ("node.reboot", "home/", "intent"),
    ],
)
def test_killed_in_a_step_it_ends_as_an_undisturbed_one(
    operator: Operator, lab: Lab, ha: Ha, whole: Whole, tmp_path: Path, task: str, step: str, phase: str
) -> None:
    guests = running(lab).keys()
    killed = Changing(operator.hosts, tmp_path / "one", task, NODE, "--yes")
    event = killed.until_waiting(step) if phase == "waiting" else killed.until(step, phase)
    killed.kill()

    code, report, err = resume(operator.hosts, tmp_path / "two", event["run"])

    assert code == 0, (report, err)
    if task == "node.reboot":
        whole(**{NODE: 1})
        return
    drained = running(lab)
    assert drained.keys() == guests
    assert NODE not in drained.values()
    assert ha.until(lambda ran: ran.exit in (0, 4)).node(NODE)["maintenance"] == "drained"
    operator.change(tmp_path / "three", "node.undrain", NODE)
    whole()


def test_a_node_that_does_not_come_back_keeps_the_next_one_up(
    operator: Operator, lab: Lab, ha: Ha, whole: Whole, tmp_path: Path
) -> None:
    """Its power fails while it boots. The run waits for it, and goes on from another machine once it is on again."""
    guests, boots = running(lab).keys(), ha.boots()
    rebooting = Changing(operator.hosts, tmp_path / "one", "node.reboot", SPARE, NODE, "--yes")
    event = rebooting.until_waiting("reboot/")
    lost = event["step"].partition("/")[2]
    other = ({SPARE, NODE} - {lost}).pop()
    assert wait_until(lambda: ha.boots()[lost] > boots[lost], 60)
    lab.kill(lost)

    rebooting.until_waiting("reboot/", why=f"{lost} is unreachable")
    second = operator.fab("node.reboot", other, "--yes", PVEFLEET_STATE=str(tmp_path / "second"))
    assert second.exit == REFUSED, second.err
    rebooting.process.send_signal(signal.SIGINT)
    code, _, err = rebooting.end()

    assert code == INTERRUPTED, err
    assert running(lab, [name for name in lab.names if name != lost]).keys() == guests
    steps = operator.fab("run.show", event["run"], "--json", PVEFLEET_STATE=str(tmp_path / "two")).document["steps"]
    assert {one["phase"] for one in steps if one["id"].endswith(f"/{other}")} == {"waiting"}

    lab.start(lost)
    lab.settle()
    code, report, err = resume(operator.hosts, tmp_path / "two", event["run"])
    assert code == 0, (report, err)
    whole(**{lost: 1 + 1, other: 1})


def test_nobody_is_moved_to_a_node_that_somebody_else_empties_meanwhile(
    operator: Operator, lab: Lab, ha: Ha, whole: Whole, tmp_path: Path
) -> None:
    """The run waits, with its node up, until the other one is in service again."""
    boots, guests = ha.boots(), running(lab).keys()
    plan = operator.fab("node.reboot", NODE, "--plan", "--json").document
    other = next(row["target"] for row in plan["guests"] if row["guest"] == 105)
    maintenance = "ha-manager crm-command node-maintenance {} " + other

    rebooting = Changing(operator.hosts, tmp_path, "node.reboot", NODE, "--yes")
    rebooting.until("maintenance/", "intent")
    with standing_still(rebooting):
        assert sh(lab, MANY, maintenance.format("enable"))[0] == 0
        ha.until(lambda ran: ran.exit in (0, 4) and ran.node(other)["maintenance"] in ("draining", "drained"))
    rebooting.until_waiting("move/105", why=f"the CRM reports the state of {other} as maintenance")

    # HA may have begun to move its container before: that is a short stop.
    assert wait_until(lambda: running(lab).keys() == guests, SETTLES), running(lab)
    assert running(lab)[105] == NODE
    assert ha.boots() == boots

    assert sh(lab, MANY, maintenance.format("disable"))[0] == 0
    code, lines, err = rebooting.end()
    assert code == 0, (lines[-1:], err)
    whole(**{NODE: 1})


def test_a_guest_that_ha_moves_between_plan_and_act_is_left_where_it_is(
    operator: Operator, lab: Lab, ha: Ha, tmp_path: Path
) -> None:
    """The lab's guests have no load: the test gives the order that a manager which balances gives itself."""
    before, boots = running(lab), ha.boots()
    assert sh(lab, MANY, "echo 'crs: ha=dynamic,ha-auto-rebalance=1' >/etc/pve/datacenter.cfg")[0] == 0

    draining = Changing(operator.hosts, tmp_path / "one", "node.drain", NODE, "--yes")
    next(event for event in draining.events() if event["kind"] == "RunEvent")
    with standing_still(draining):
        assert sh(lab, MANY, f"ha-manager crm-command relocate ct:102 {SPARE}")[0] == 0
        assert wait_until(lambda: running(lab).get(102) == SPARE, SETTLES), running(lab)
    code, lines, err = draining.end()

    assert code == 0, (lines[-1:], err)
    assert running(lab) == before | {102: SPARE, 105: MANY}
    operator.change(tmp_path / "two", "node.undrain", NODE)
    ha.until(lambda ran: is_well(ran) and ha.at_home())
    assert (running(lab), ha.boots()) == (before | {102: SPARE}, boots)


@pytest.mark.parametrize("lab_cluster", ["8"], indirect=True)
def test_a_drain_goes_by_the_groups_of_proxmox_ve_8(operator: Operator, lab: Lab, whole: Whole, tmp_path: Path) -> None:
    """103 is in a group. Where that leaves it no other node, nobody moves."""
    before = running(lab)
    assert sh(lab, MANY, "qm delsnapshot 100 pre-upgrade && qm delsnapshot 100 base")[0] == 0, "they keep it there"
    replace_later()
    change = "ha-manager groupset prefer-first --nodes {} --restricted {}"
    assert sh(lab, MANY, change.format(MANY, 1))[0] == 0

    refused = operator.fab("node.drain", MANY, "--plan", "--json")
    assert (refused.exit, refused.document["refusals"]) == (REFUSED, [f"DRN-E-0001:{MANY}"])
    assert [row["guest"] for row in refused.document["guests"] if not row["target"]] == [103]

    assert sh(lab, MANY, change.format(f"{MANY}:2,{SPARE}:1", 1))[0] == 0
    plan = operator.fab("node.drain", MANY, "--plan", "--json").document
    operator.change(tmp_path / "one", "node.drain", MANY)
    after = running(lab)
    assert after == before | {row["guest"]: row["target"] for row in plan["guests"]}
    assert after[103] == SPARE

    operator.change(tmp_path / "two", "node.undrain", MANY)
    whole()
