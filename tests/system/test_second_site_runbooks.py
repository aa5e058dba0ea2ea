"""The runbooks site-lost and site-return on two labs: by pvefleet, and from pages that were printed in advance."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.disk_markers import assert_markers
from tests.support.paper_runbook import follow_printed_runbook
from tests.support.two_sites import OWN_VMID, TwoSites, two_sites

pytestmark = [pytest.mark.lab, pytest.mark.two_labs, pytest.mark.timeout(1200)]

LOST = ("site-lost", "--set", "new_vmids=103=203")
RETURN = ("site-return", "--set", "final_backups=backups", "--set", "return_backups=offsite")
WRITTEN = "written-on-the-standby"
MAX_PAUSES = 20
RUN_SECONDS = 600.0

Actions = Mapping[str, Callable[[], None]]
"""What the operator does at a manual step, by the start of the step's title."""


@pytest.fixture
def sites(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[TwoSites]:
    with two_sites(tmp_path, single_host=request.param == "single-host") as started:
        started.sh("dr01", f"echo own >$(pvesm path local-zfs:vm-{OWN_VMID}-disk-0)")
        started.back_up_prod()
        yield started


def act(actions: Actions, title: str) -> None:
    for start, action in actions.items():
        if title.startswith(start):
            action()


def run_by_tool(sites: TwoSites, arguments: Sequence[str], actions: Actions) -> None:
    """Run a runbook as an operator who does each manual step and gives each confirmation."""
    command = ("runbook.run", *arguments)
    for _ in range(MAX_PAUSES):
        result = sites.operator.fab(*command, "--yes", "--json", seconds=RUN_SECONDS)
        print("$ pvefleet", *command, f"\n{result.err}")
        if result.exit == 0:
            return
        assert result.exit == 20, result.out
        report = json.loads(result.out.splitlines()[-1])
        paused = [step for step in report["steps"] if step.get("awaits")]
        assert paused, result.out
        act(actions, paused[0]["title"])
        command = ("run.resume", report["id"], "--confirm", paused[0]["awaits"])
    pytest.fail(f"the runbook has paused {MAX_PAUSES} times")


class Consoles:
    """The root shells of both sites, in place of one lab."""

    def __init__(self, sites: TwoSites) -> None:
        self._sites, self.state = sites, sites.standby.state

    def exec(self, node: str, argv: Sequence[str], **options: Any) -> tuple[int, bytes, bytes]:
        return self._sites.lab_of(node).exec(node, argv, **options)


def follow_page(sites: TwoSites, page: str, actions: Actions) -> None:
    for step in re.split(r"^(?=## \d+\. )", page, flags=re.MULTILINE)[1:]:
        act(actions, step.partition(". ")[2])
        assert follow_printed_runbook(Consoles(sites), step, defaultdict(tuple)), f"the step was skipped: {step}"


def return_actions(sites: TwoSites) -> Actions:
    return {"Boot prod": sites.power_on_prod, "Make these archives": lambda: sites.copy_backups("dr01", "pve01")}


def check_takeover_and_write(sites: TwoSites, own_config: str) -> None:
    markers = {(203 if vmid == OWN_VMID else vmid, key): text for (vmid, key), text in sites.markers.items()}
    assert sites.running(sites.standby) == [100, 102, OWN_VMID, 203]
    assert_markers(sites.standby, markers | {(OWN_VMID, "scsi0"): "own"})
    assert all(text in sites.config(sites.standby, 100) for text in ("bridge=vmbr1", "tank:vm-100", "onboot: 1"))
    assert "onboot: 1" not in sites.config(sites.standby, 101)
    assert sites.config(sites.standby, OWN_VMID) == own_config
    for vmid in (100, 203):
        sites.sh(sites.node_of(sites.standby, vmid), f"echo {WRITTEN} >$(pvesm path tank:vm-{vmid}-disk-0)")


def check_return(sites: TwoSites, own_config: str) -> None:
    assert (sites.running(sites.standby), sites.running(sites.prod)) == ([OWN_VMID], [100, 102, 103])
    assert_markers(sites.prod, {**sites.markers, (100, "scsi0"): WRITTEN, (103, "scsi0"): WRITTEN})
    for vmid, node in ((100, "pve01"), (103, "pve02")):
        assert all(text in sites.config(sites.prod, vmid) for text in ("bridge=vmbr0", "local-zfs:vm-", "onboot: 1"))
        old_disk = sites.sh(node, f"head -n 1 /dev/zvol/rpool/data/old-*-vm-{vmid}-disk-0")
        assert old_disk.strip() == f"marker-{vmid}-scsi0"
    assert not any("onboot: 1" in sites.config(sites.standby, vmid) for vmid in (100, 102, 203))
    assert_markers(sites.standby, {(OWN_VMID, "scsi0"): "own"})
    assert sites.config(sites.standby, OWN_VMID) == own_config


@pytest.mark.parametrize("sites", ["cluster"], indirect=True)
def test_pvefleet_takes_over_a_lost_site_and_returns_it(sites: TwoSites) -> None:
    own_config = sites.config(sites.standby, OWN_VMID)
    sites.lose_prod()

    assert "site-lost --set source=prod" in sites.fab("runbook.list", "--json", exit_=None).out
    run_by_tool(sites, LOST, {})
    check_takeover_and_write(sites, own_config)

    assert "site-return --set source=prod" in sites.fab("runbook.list", "--json", exit_=None).out
    run_by_tool(sites, RETURN, return_actions(sites))
    check_return(sites, own_config)


@pytest.mark.parametrize("sites", ["single-host"], indirect=True)
def test_the_printed_pages_take_over_a_lost_site_and_return_it(sites: TwoSites) -> None:
    own_config = sites.config(sites.standby, OWN_VMID)
    unaware = sites.fab("runbook.print", "site-lost").out
    lost = sites.fab("runbook.print", *LOST).out
    back = sites.fab("runbook.print", *RETURN, "--set", "vmids=100,102,103=203").out
    assert "may lack guests" not in lost
    assert "could not be read" not in back
    sites.lose_prod()

    colliding = next(step for step in re.split("(?=## )", unaware) if re.match(r"## \d+\. Restore guest 103", step))
    with pytest.raises(AssertionError, match=r"still failing: .*\.vmlist"):
        follow_page(sites, colliding, {})
    follow_page(sites, lost, {})
    check_takeover_and_write(sites, own_config)

    follow_page(sites, back, return_actions(sites))
    check_return(sites, own_config)
