"""Tests that no guest is lost and no node is fenced when a fault occurs during a drain or a reboot."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.corosync_lab import sh
from tests.support.fab_process import FabProcess, resume, suspended
from tests.support.labs import mark_lab_for_replacement
from tests.support.scenarios.lab_drain_faults import NODE_WITH_STOPPED_VMS
from tests.support.scenarios.lab_ha import RESOURCES, LabHa, ha, is_ha_healthy, lab_cluster, read_lab_file
from tests.support.scenarios.lab_maintenance import NODE, SETTLE_TIMEOUT_SECONDS, running_lab_guests
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(500)]

TWO_VM_NODE = "pve01"
"""The node that runs two VMs, both of which are HA resources."""
REFUSED = 3
INTERRUPTED = 130

AssertRestored = Callable[..., None]


@pytest.fixture
def assert_restored(lab: Lab, ha: LabHa) -> AssertRestored:
    """Return a function that waits until the cluster is back in its initial state.

    Its keyword arguments give the expected number of reboots per node. Other nodes must not have rebooted.
    """
    before, boots, resources = running_lab_guests(lab), ha.boots(), read_lab_file(lab, RESOURCES)

    def check(**rebooted: int) -> None:
        ha.until(is_ha_healthy)
        assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
            running_lab_guests(lab),
            before,
        )
        assert read_lab_file(lab, RESOURCES) == resources
        assert {name: count - boots[name] for name, count in ha.boots().items() if count != boots[name]} == rebooted

    return check


@contextmanager
def guests_with_local_resources(lab: Lab, *, managed: bool) -> Iterator[None]:
    """Run VM 101 with a passed-through PCI device, and VM 104 with an ISO image that exists only on its node."""
    commands = [
        "mkdir -p /var/lib/vz/template/iso && touch /var/lib/vz/template/iso/a.iso",
        "qm set 101 --hostpci0 0000:01:00.0",
        "qm set 104 --ide2 local:iso/a.iso,media=cdrom",
        *(f"qm start {vmid}" for vmid in (101, 104)),
        *(f"ha-manager add vm:{vmid} --state started" for vmid in (101, 104) if managed),
    ]
    for command in commands:
        code, output = sh(lab, NODE_WITH_STOPPED_VMS, command)
        assert code == 0, (command, output)
    try:
        yield
    finally:
        for vmid, key in ((101, "hostpci0"), (104, "ide2")):
            sh(lab, NODE_WITH_STOPPED_VMS, f"ha-manager remove vm:{vmid}; qm stop {vmid}; qm set {vmid} --delete {key}")


@pytest.mark.parametrize("managed", [False, True], ids=["plain", "under-ha"])
def test_drain_is_refused_for_guests_with_local_resources_until_stop_rest_is_given(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path, managed: bool
) -> None:
    boots = ha.boots()
    with guests_with_local_resources(lab, managed=managed):
        ha.until(is_ha_healthy)
        before = running_lab_guests(lab)

        for allowed in ((), ("--eject",)):
            refused = operator.fab(
                "node.drain", NODE_WITH_STOPPED_VMS, *allowed, "--yes", PVEFLEET_STATE=str(tmp_path / "none")
            )
            assert refused.exit == REFUSED, refused.err
            assert "blocked by DRN-E-0001" in refused.err
            assert f"cannot be migrated off {NODE_WITH_STOPPED_VMS}" in refused.err
        assert running_lab_guests(lab) == before
        assert "a.iso" in sh(lab, NODE_WITH_STOPPED_VMS, "qm config 104")[1]
        assert ha.until(is_ha_healthy).node(NODE_WITH_STOPPED_VMS)["maintenance"] == "no"

        drained = operator.change(tmp_path / "one", "node.drain", NODE_WITH_STOPPED_VMS, "--eject", "--stop-rest")
        left = running_lab_guests(lab)
        assert left.keys() == before.keys() - {101}, (
            drained["steps"],
            read_lab_file(lab, "/etc/pve/ha/manager_status"),
        )
        assert NODE_WITH_STOPPED_VMS not in left.values()

        operator.change(tmp_path / "two", "node.undrain", NODE_WITH_STOPPED_VMS)
        assert wait_until(lambda: running_lab_guests(lab) == before, SETTLE_TIMEOUT_SECONDS), (
            running_lab_guests(lab),
            before,
        )
        ha.until(is_ha_healthy)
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
def test_killed_drain_or_reboot_resumes_to_the_same_result_as_an_uninterrupted_run(
    operator: Operator,
    lab: Lab,
    ha: LabHa,
    assert_restored: AssertRestored,
    tmp_path: Path,
    task: str,
    step: str,
    phase: str,
) -> None:
    guests = running_lab_guests(lab).keys()
    killed = FabProcess(operator.hosts, tmp_path / "one", task, NODE, "--yes")
    event = killed.until_waiting(step) if phase == "waiting" else killed.until(step, phase)
    killed.kill()

    code, report, err = resume(operator.hosts, tmp_path / "two", event["run"])

    assert code == 0, (report, err)
    if task == "node.reboot":
        assert_restored(**{NODE: 1})
        return
    drained = running_lab_guests(lab)
    assert drained.keys() == guests
    assert NODE not in drained.values()
    assert ha.until(lambda result: result.exit in (0, 4)).node(NODE)["maintenance"] == "drained"
    operator.change(tmp_path / "three", "node.undrain", NODE)
    assert_restored()


def test_rolling_reboot_does_not_reboot_the_next_node_while_one_stays_offline(
    operator: Operator, lab: Lab, ha: LabHa, assert_restored: AssertRestored, tmp_path: Path
) -> None:
    """The node loses power while it boots. After it is on again, another workstation resumes the run."""
    guests, boots = running_lab_guests(lab).keys(), ha.boots()
    rebooting = FabProcess(operator.hosts, tmp_path / "one", "node.reboot", NODE_WITH_STOPPED_VMS, NODE, "--yes")
    event = rebooting.until_waiting("reboot/")
    lost = event["step"].partition("/")[2]
    other = ({NODE_WITH_STOPPED_VMS, NODE} - {lost}).pop()
    assert wait_until(lambda: ha.boots()[lost] > boots[lost], 60)
    lab.kill(lost)

    rebooting.until_waiting("reboot/", why=f"{lost} is unreachable")
    second = operator.fab("node.reboot", other, "--yes", PVEFLEET_STATE=str(tmp_path / "second"))
    assert second.exit == REFUSED, second.err
    rebooting.process.send_signal(signal.SIGINT)
    code, _, err = rebooting.end()

    assert code == INTERRUPTED, err
    assert running_lab_guests(lab, [name for name in lab.names if name != lost]).keys() == guests
    steps = operator.fab("run.show", event["run"], "--json", PVEFLEET_STATE=str(tmp_path / "two")).document["steps"]
    assert {step["phase"] for step in steps if step["id"].endswith(f"/{other}")} == {"waiting"}

    lab.start(lost)
    lab.settle()
    code, report, err = resume(operator.hosts, tmp_path / "two", event["run"])
    assert code == 0, (report, err)
    assert_restored(**{lost: 1 + 1, other: 1})


def test_reboot_does_not_migrate_guests_to_a_node_that_enters_maintenance_meanwhile(
    operator: Operator, lab: Lab, ha: LabHa, assert_restored: AssertRestored, tmp_path: Path
) -> None:
    """The run waits, without rebooting its node, until the target node leaves maintenance mode."""
    boots, guests = ha.boots(), running_lab_guests(lab).keys()
    plan = operator.fab("node.reboot", NODE, "--plan", "--json").document
    other = next(row["target"] for row in plan["guests"] if row["guest"] == 105)
    maintenance = "ha-manager crm-command node-maintenance {} " + other

    rebooting = FabProcess(operator.hosts, tmp_path, "node.reboot", NODE, "--yes")
    rebooting.until("maintenance/", "intent")
    with suspended(rebooting):
        assert sh(lab, TWO_VM_NODE, maintenance.format("enable"))[0] == 0
        ha.until(lambda result: result.exit in (0, 4) and result.node(other)["maintenance"] in ("draining", "drained"))
    rebooting.until_waiting("move/105", why=f"the CRM reports the state of {other} as maintenance")

    # HA may already be migrating the HA container, which stops it briefly.
    assert wait_until(lambda: running_lab_guests(lab).keys() == guests, SETTLE_TIMEOUT_SECONDS), running_lab_guests(lab)
    assert running_lab_guests(lab)[105] == NODE
    assert ha.boots() == boots

    assert sh(lab, TWO_VM_NODE, maintenance.format("disable"))[0] == 0
    code, lines, err = rebooting.end()
    assert code == 0, (lines[-1:], err)
    assert_restored(**{NODE: 1})


def test_drain_leaves_a_guest_where_ha_moved_it_after_the_plan_was_made(
    operator: Operator, lab: Lab, ha: LabHa, tmp_path: Path
) -> None:
    """The lab's guests have no load, so the test issues the relocation that the CRM's load balancer would issue."""
    before, boots = running_lab_guests(lab), ha.boots()
    assert sh(lab, TWO_VM_NODE, "echo 'crs: ha=dynamic,ha-auto-rebalance=1' >/etc/pve/datacenter.cfg")[0] == 0

    draining = FabProcess(operator.hosts, tmp_path / "one", "node.drain", NODE, "--yes")
    next(event for event in draining.events() if event["kind"] == "RunEvent")
    with suspended(draining):
        assert sh(lab, TWO_VM_NODE, f"ha-manager crm-command relocate ct:102 {NODE_WITH_STOPPED_VMS}")[0] == 0
        assert wait_until(lambda: running_lab_guests(lab).get(102) == NODE_WITH_STOPPED_VMS, SETTLE_TIMEOUT_SECONDS), (
            running_lab_guests(lab)
        )
    code, lines, err = draining.end()

    assert code == 0, (lines[-1:], err)
    assert running_lab_guests(lab) == before | {102: NODE_WITH_STOPPED_VMS, 105: TWO_VM_NODE}
    operator.change(tmp_path / "two", "node.undrain", NODE)
    ha.until(lambda result: is_ha_healthy(result) and ha.has_no_pending_failback())
    assert (running_lab_guests(lab), ha.boots()) == (before | {102: NODE_WITH_STOPPED_VMS}, boots)


@pytest.mark.parametrize("lab_cluster", ["8"], indirect=True)
def test_drain_respects_restricted_ha_groups_on_proxmox_ve_8(
    operator: Operator, lab: Lab, assert_restored: AssertRestored, tmp_path: Path
) -> None:
    """VM 103 is in an HA group. If the group allows no other node, the whole drain is refused."""
    before = running_lab_guests(lab)
    assert sh(lab, TWO_VM_NODE, "qm delsnapshot 100 pre-upgrade && qm delsnapshot 100 base")[0] == 0, (
        "they keep it there"
    )
    mark_lab_for_replacement()
    change = "ha-manager groupset prefer-first --nodes {} --restricted {}"
    assert sh(lab, TWO_VM_NODE, change.format(TWO_VM_NODE, 1))[0] == 0

    refused = operator.fab("node.drain", TWO_VM_NODE, "--plan", "--json")
    assert (refused.exit, refused.document["refusals"]) == (REFUSED, [f"DRN-E-0001:{TWO_VM_NODE}"])
    assert [row["guest"] for row in refused.document["guests"] if not row["target"]] == [103]

    assert sh(lab, TWO_VM_NODE, change.format(f"{TWO_VM_NODE}:2,{NODE_WITH_STOPPED_VMS}:1", 1))[0] == 0
    plan = operator.fab("node.drain", TWO_VM_NODE, "--plan", "--json").document
    operator.change(tmp_path / "one", "node.drain", TWO_VM_NODE)
    after = running_lab_guests(lab)
    assert after == before | {row["guest"]: row["target"] for row in plan["guests"]}
    assert after[103] == NODE_WITH_STOPPED_VMS

    operator.change(tmp_path / "two", "node.undrain", TWO_VM_NODE)
    assert_restored()
