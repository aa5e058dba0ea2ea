"""Tests that each runbook repairs its fault, once run by pvefleet and once on another lab from its printed page."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.spec import LabSpec
from tests.support.labs import stop_shared_labs
from tests.support.rehearsals import DEFAULT_VARIANT, FIRST_BLOCK, SHIPPED_RUNBOOKS, rehearsal
from tests.support.variants import SHARED, Guest, Variant
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]
Comparison = Callable[[str], None]

CLUSTER_RUNBOOKS = (
    *("lost-quorum", "lost-quorum-two-nodes", "lost-quorum-qdevice", "split-brain", "corosync-will-not-start"),
    *("pmxcfs-hangs", "pmxcfs-will-not-start", "web-interface-down", "certificates", "change-corosync-addresses"),
)
NODE_RUNBOOKS = ("lost-node", "nodes-rebooted", "join-failed", "restore-node", "replace-node", "power-loss")
PLANNED = ("rolling-reboot", "site-power", "upgrade-8-to-9", "ha-failover-test")
NEVER_OFFERED = (
    *PLANNED,
    "change-corosync-addresses",
    "restore-node",
    "replace-node",
    "guest-from-backup",
    "encrypted-datasets",
)
"""Runbooks that the operator selects, because no finding offers them."""
SECOND_CHOICE = ("node-does-not-boot",)
"""Runbooks whose fault looks like a lost node from outside, so that lost-node is offered first."""
NOT_DETECTABLE_IN_LAB = (
    "pool-degraded",
    "power-loss",
)
"""Runbooks whose triggering fault the lab cannot produce: its nodes have the host's uptime and no ZFS kstat."""
ON_THE_CONSOLE = ("no-network",)
"""Runbooks whose fault only the node itself can detect. test_console_runbooks.py checks that they are offered."""
WITH_CEPH = tuple(name for name in SHIPPED_RUNBOOKS if name.startswith("ceph-"))
"""Runbooks that need real Ceph and have their own tests."""
WITH_TWO_SITES = ("site-lost", "site-return")
"""Runbooks that need two labs. test_second_site_runbooks.py runs them."""
OWN_TESTS = (*WITH_CEPH, *WITH_TWO_SITES, "cluster-lost")
VARIANTS = {
    # HA recovers the guests of the fenced node, and the disks of the sample's HA guests would stay behind.
    "nodes-rebooted": Variant({"ha": False}, (Guest(200, "pve03", storage=SHARED, ha=True),)),
    # A new node is not a replication target yet. With a job, the node would be recognized as a reinstalled member.
    "join-failed": Variant(
        setup=("pve01# pvesr list | grep local/pve03 | cut -d ' ' -f 1 | xargs -rI JOB pvesr delete JOB --force 1",)
    ),
}


@pytest.fixture
def assert_tool_and_paper_agree(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Comparison:
    """Return the test of one runbook. With ``--one-way``, the sample seed chooses the tool or the paper."""

    def compare(name: str) -> None:
        ways = [recover_by_tool, recover_on_paper]
        if request.config.option.one_way:
            ways = [Random(f"{request.config.option.sample_seed} {name}").choice(ways)]
        states = [way(name, tmp_path_factory.mktemp("lab")) for way in ways]
        assert states[-1] == states[0]

    return compare


def recover_by_tool(name: str, directory: Path) -> object:
    with rehearsal(name, directory, VARIANTS.get(name, DEFAULT_VARIANT)) as by_tool:
        state = by_tool.inject_runbook_fault()
        if name in SECOND_CHOICE:
            assert by_tool.applicable_runbooks()[:2] == ["lost-node", name]
        elif name not in (*NEVER_OFFERED, *NOT_DETECTABLE_IN_LAB, *ON_THE_CONSOLE):
            assert by_tool.applicable_runbooks()[:1] == [name]
        by_tool.recover_with_pvefleet(state)
        return by_tool.cluster_state()


def recover_on_paper(name: str, directory: Path) -> object:
    with rehearsal(name, directory, VARIANTS.get(name, DEFAULT_VARIANT)) as by_paper:
        assert by_paper.rehearse_on_paper()
        return by_paper.cluster_state()


@pytest.mark.parametrize("name", CLUSTER_RUNBOOKS)
def test_cluster_runbook_gives_the_same_result_when_automated_and_followed_on_paper(
    name: str, assert_tool_and_paper_agree: Comparison
) -> None:
    assert_tool_and_paper_agree(name)


@pytest.mark.parametrize("name", NODE_RUNBOOKS)
def test_node_runbook_gives_the_same_result_when_automated_and_followed_on_paper(
    name: str, assert_tool_and_paper_agree: Comparison
) -> None:
    assert_tool_and_paper_agree(name)


@pytest.mark.parametrize(
    "name", [name for name in SHIPPED_RUNBOOKS if name not in (*CLUSTER_RUNBOOKS, *NODE_RUNBOOKS, *PLANNED, *OWN_TESTS)]
)
def test_guest_or_storage_runbook_gives_the_same_result_when_automated_and_on_paper(
    name: str, assert_tool_and_paper_agree: Comparison
) -> None:
    assert_tool_and_paper_agree(name)


@pytest.mark.parametrize("name", PLANNED)
def test_planned_work_runbook_gives_the_same_result_when_automated_and_on_paper(
    name: str, assert_tool_and_paper_agree: Comparison
) -> None:
    assert_tool_and_paper_agree(name)


def test_rehearsal_on_a_lab_copy_leaves_the_cluster_unchanged_and_feeds_the_drill(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    stop_shared_labs()
    spec = LabSpec(names=("north", "east", "south"), cluster="office", links=1, block=free_block(FIRST_BLOCK))
    lab = Lab.of(spec, tmp_path_factory.mktemp("office"), tied=True)
    try:
        operator = Operator(lab.hosts_toml)
        assert operator.until().exit == 0
        before = [(row["vmid"], row["node"], row["state"]) for row in operator.status().document["guests"]]

        result = operator.fab("runbook.rehearse", "lost-node", "--set", "node=south", "--json", seconds=900)

        assert result.exit == 0, result.out + result.err
        assert (result.document["cluster"], result.document["settings"]) == ("office", ["node=south", "start=all"])
        assert "start guest 105 on north" in result.err
        assert [(row["vmid"], row["node"], row["state"]) for row in operator.status().document["guests"]] == before
        assert operator.runs() == []
        drilled = operator.fab("runbook.drill", "--lost", "south", "--json").document["guests"]
        (guest,) = (row for row in drilled if row["measured"])
        assert (guest["vmid"], bool(guest["proven_at"])) == (105, True)
        assert 0 < guest["recovery_seconds"] <= result.document["seconds"] + 30
    finally:
        lab.down()
