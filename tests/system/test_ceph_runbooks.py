"""Tests for the Ceph runbooks and conditions on real Ceph, run by pvefleet and from the printed page.

The tests share their labs.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

import pytest

import fabfile
from lab import ceph_faults
from lab.client import Lab
from lab.launch import free_block
from lab.scenes import shell
from lab.spec import CEPH_POOL, LabSpec
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.features.runbooks.conditions import Conditions
from pvefleet.features.runbooks.lab_command import open_lab
from pvefleet.features.runbooks.print_view import _checks
from pvefleet.features.runbooks.values import NodeValue
from pvefleet.transport.environment import Environment
from tests.support import labs
from tests.support.ceph_runbooks import (
    Page,
    assert_marker_objects,
    print_pages,
    run_by_paper,
    run_by_tool,
    write_marker_objects,
)
from tests.support.paper_runbook import printed_check_passes
from tests.support.rehearsals import FIRST_BLOCK, RECOVERY_METHODS

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


@dataclass(frozen=True)
class Case:
    """A fault in addition to the runbook's own, and the steps that must repair both.

    Attributes:
        steps: the numbers of the steps that are done.
        declined: the steps in which the operator answers no.
        afterwards: lines that verify the result and return the lab to its first state.
    """

    runbook: str
    steps: tuple[int, ...]
    osds: int = 1
    nodes: int = 3
    before: tuple[str, ...] = ()
    fault: tuple[str, ...] = ()
    declined: tuple[int, ...] = ()
    afterwards: tuple[str, ...] = ()


def until(test: str) -> str:
    return f"pve01# until {test}; do sleep 1; done"


def replacement_of(node: str, osds: int) -> tuple[str, ...]:
    """Return the lines that give *node* new Ceph services. They fail if Ceph still remembers the old ones."""
    return (
        f"lab.start {node}",
        f"{node}# until stat -c %A /etc/pve/local | grep -q ^lrw; do sleep 1; done",
        f"{node}# systemctl stop ceph.target; rm -rf /var/lib/ceph/*/* /etc/systemd/system/ceph-*.target.wants",
        f"{node}# systemctl reset-failed 'ceph*'; systemctl start ceph.target",
        f"{node}# pveceph mon create && pveceph mgr create",
        *(f"{node}# pveceph osd create /dev/sd{letter}" for letter in "bc"[:osds]),
    )


_KEY = "dm-crypt/osd/0/luks"
CASES = {
    "disk-of-the-only-osd": Case("ceph-dead-disk", (1, 2, 3, 4, 5, 7, 8)),
    "full-with-quota-and-own-ratio": Case(
        "ceph-full",
        (1, 2, 3, 4, 5, 6, 7, 8),
        before=("pve01# ceph osd set-full-ratio 0.93",),
        fault=(
            f"pve01# ceph osd pool set-quota {CEPH_POOL} max_bytes 1M",
            until("ceph health detail | grep -q 'out of quota'"),
        ),
        afterwards=(
            "pve01# ceph osd dump | grep -x 'full_ratio 0.93' && ! ceph config-key exists pvefleet/full-ratio",
            f"pve01# ceph osd set-full-ratio 0.95 && ceph osd pool set-quota {CEPH_POOL} max_bytes 0",
        ),
    ),
    "inconsistent": Case(
        "ceph-inconsistent-pgs",
        (1, 2, 3, 4, 5),
        afterwards=(f"pve01# rados -p {CEPH_POOL} get sample-0 - | grep -x sample-0",),
    ),
    "inactive-without-manager": Case(
        "ceph-inactive-pgs",
        (1, 2, 3, 4, 5),
        fault=(
            *(f"pve0{number}# systemctl stop ceph-mgr.target" for number in (1, 2, 3)),
            until("ceph mgr fail; ceph mgr stat | grep -q 'available.: false'"),
        ),
    ),
    "no-quorum-with-corrupt-monitor": Case(
        "ceph-no-quorum",
        (1, 2, 3, 4, 5, 6),
        fault=("pve03# rm /var/lib/ceph/mon/ceph-pve03/store.db/MANIFEST-*",),
        afterwards=(until("ceph status | grep -q 'mon: 3 daemons'"),),
    ),
    "host-repaired": Case("ceph-dead-host", (1, 2, 3, 4)),
    "host-removed": Case("ceph-dead-host", (1, 5, 6, 7, 8), declined=(2,), afterwards=replacement_of("pve03", 1)),
    "disk-with-a-full-sibling": Case("ceph-dead-disk", (1, 2, 3, 4, 6, 7, 8, 10, 11), osds=2, declined=(5,)),
    "disk-of-an-encrypted-osd-with-a-sibling": Case(
        "ceph-dead-disk",
        (1, 2, 3, 4, 5, 7, 8, 9, 11),
        osds=2,
        before=(f"pve01# ceph config-key set {_KEY} secret",),
        afterwards=("pve01# ceph config-key ls | grep -o 'dm-crypt/[^\"]*' | xargs -n 1 ceph config-key rm",),
    ),
    "host-removed-from-four": Case(
        "ceph-dead-host",
        (1, 5, 6, 7, 8),
        nodes=4,
        declined=(2,),
        afterwards=("pve01# ceph pg stat | grep '^32 pgs: 32 active+clean;'", *replacement_of("pve04", 1)),
    ),
}


_pages: dict[Path, dict[str, Page]] = {}
"""The printed runbook pages of each lab, generated while the lab was new."""


def shared_lab(tmp_path_factory: pytest.TempPathFactory, *, nodes: int = 3, osds: int = 1) -> Lab:
    """Return a healthy lab. It is replaced after a failed test."""

    def start() -> Lab:
        spec = LabSpec(nodes, guests=0, ha=False, block=free_block(FIRST_BLOCK), ceph=osds)
        return Lab.of(spec, tmp_path_factory.mktemp("ceph"), tied=True)

    return labs.shared_lab(f"ceph-runbooks-{nodes}-{osds}", start)


def test_each_ceph_runbook_condition_fails_when_the_matching_daemons_are_stopped(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    lab = shared_lab(tmp_path_factory)
    node = NodeValue("pve01", "pve01", osds=(0,), monitors=("pve01",))
    conditions = Conditions(str)
    monitor, osds = conditions.ceph_without(node)
    named = {"monitor_can_stop": monitor, "osds_can_stop": osds}
    for name in ("quorum", "active", "clean", "osds_up"):
        (named[name],) = getattr(conditions, f"ceph_{name}")(node)

    def unmet(*names: str) -> set[str]:
        """Return the conditions that fail. The tool's test and the printed check must agree."""
        results = {}
        for name in names or named:
            results[name] = lab.exec("pve01", ["sh", "-c", named[name].test.line], timeout=60)[0] == 0
            _, line = _checks("", (named[name],), str)
            assert printed_check_passes(lab, line) is results[name], name
        return {name for name, is_met in results.items() if not is_met}

    def stop(name: str, unit: str, test: str) -> None:
        shell(lab, name, f"systemctl stop {unit}")
        shell(lab, "pve01", f"until {test}; do sleep 1; done")

    assert unmet() == set()
    stop("pve03", "ceph-osd@2", "ceph pg stat | grep '^32 pgs: ' | grep undersized | grep -qvE 'clean|peering'")
    shell(lab, "pve01", "ceph osd out 2")
    assert unmet() == {"clean", "osds_up", "osds_can_stop"}
    stop("pve02", "ceph-osd@1", "ceph pg stat | grep -q peered")
    assert unmet("active") == {"active"}
    assert shell(lab, "pve01", "ceph pg stat").count("\n") == 1, "the guards with grep -v need exactly one line"
    stop("pve03", "ceph-mon@pve03", "ceph health detail | grep -q MON_DOWN")
    assert unmet("quorum", "monitor_can_stop") == {"monitor_can_stop"}
    stop("pve02", "ceph-mon@pve02", "ceph daemon mon.pve01 mon_status | grep -qE 'probing|electing'")
    assert unmet("quorum") == {"quorum"}

    for osd, name in enumerate(lab.names):
        shell(lab, name, f"systemctl start ceph-mon@{name} ceph-osd@{osd}")
    shell(lab, "pve01", "ceph osd in 2")
    ceph_faults.settle(lab)


@pytest.mark.parametrize("method", RECOVERY_METHODS)
@pytest.mark.parametrize("name", CASES)
def test_ceph_runbook_repairs_the_fault_and_keeps_the_data(
    name: str, method: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    case = CASES[name]
    lab = shared_lab(tmp_path_factory, nodes=case.nodes, osds=case.osds)
    with open_lab(lab.state.path, Environment(dict(os.environ), False), ChildCommands(fabfile.ns)) as runner:
        if lab.state.path not in _pages:
            _pages[lab.state.path] = print_pages(runner, {other.runbook for other in CASES.values()})
        page = _pages[lab.state.path][case.runbook]
        markers = write_marker_objects(lab)
        runner.run_lines((*case.before, *page.fault, *case.fault))

        if method == "paper":
            done = run_by_paper(lab, page.report, case.declined)
        else:
            done = run_by_tool(runner, case.runbook, page.settings, case.declined)

        assert tuple(done) == case.steps
        assert_marker_objects(lab, markers)
        runner.run_lines(case.afterwards)
        ceph_faults.settle(lab)
