"""Every runbook from a broken lab to a well one: by the tool, and on another lab by its printed page alone."""

from __future__ import annotations

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.spec import LabSpec
from tests.support.labs import end
from tests.support.rehearsing import FIRST_BLOCK, SHIPPED, USUAL, rehearsal
from tests.support.variants import SHARED, Guest, Variant
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

OF_THE_CLUSTER = (
    *("lost-quorum", "lost-quorum-two-nodes", "lost-quorum-qdevice", "split-brain", "corosync-will-not-start"),
    *("pmxcfs-hangs", "pmxcfs-will-not-start", "web-interface-down", "certificates", "change-corosync-addresses"),
)
OF_A_NODE = ("lost-node", "nodes-rebooted", "join-failed", "restore-node", "replace-node", "power-loss")
PLANNED = ("rolling-reboot", "site-power", "upgrade-8-to-9", "ha-failover-test")
CHOSEN = (
    *PLANNED,
    "change-corosync-addresses",
    "restore-node",
    "replace-node",
    "guest-from-backup",
    "encrypted-datasets",
)
"""No finding offers them."""
SECOND_CHOICE = ("node-does-not-boot",)
"""Their fault looks like a lost node from outside."""
NOT_BROKEN = (
    "pool-degraded",
    "power-loss",
)
"""The lab cannot make the fault that offers them. Its nodes have the host's uptime and no ZFS kstat."""
ON_THE_CONSOLE = ("no-network",)
"""Only the node itself can see the fault; tests/system/test_console_runbooks.py checks that it offers them."""
WITH_CEPH = tuple(name for name in SHIPPED if name.startswith("ceph-"))
"""They need real Ceph, and have tests of their own."""
WITH_TWO_SITES = ("site-lost", "site-return")
"""They need two labs; tests/system/test_second_site_runbooks.py follows them."""
OWN_TESTS = (*WITH_CEPH, *WITH_TWO_SITES, "cluster-lost")
VARIANTS = {
    # HA recovers the guests of the fenced node, and the disks of the sample's HA guests would stay behind.
    "nodes-rebooted": Variant({"ha": False}, (Guest(200, "pve03", storage=SHARED, ha=True),)),
    # A new node is not a replication target yet. With a job, the node would be recognized as a reinstalled member.
    "join-failed": Variant(
        setup=("pve01# pvesr list | grep local/pve03 | cut -d ' ' -f 1 | xargs -rI JOB pvesr delete JOB --force 1",)
    ),
}


def both_ways(name: str, folders: pytest.TempPathFactory) -> None:
    variant = VARIANTS.get(name, USUAL)
    with rehearsal(name, folders.mktemp("tool"), variant) as one:
        state = one.break_it()
        if name in SECOND_CHOICE:
            assert one.fitting()[:2] == ["lost-node", name]
        elif name not in (*CHOSEN, *NOT_BROKEN, *ON_THE_CONSOLE):
            assert one.fitting()[:1] == [name]
        one.by_the_tool(state)
        after_the_tool = one.picture()
    with rehearsal(name, folders.mktemp("paper"), variant) as other:
        assert other.by_paper()
        assert other.picture() == after_the_tool


@pytest.mark.parametrize("name", OF_THE_CLUSTER)
def test_for_the_cluster(name: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    both_ways(name, tmp_path_factory)


@pytest.mark.parametrize("name", OF_A_NODE)
def test_for_a_node(name: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    both_ways(name, tmp_path_factory)


@pytest.mark.parametrize(
    "name", [one for one in SHIPPED if one not in (*OF_THE_CLUSTER, *OF_A_NODE, *PLANNED, *OWN_TESTS)]
)
def test_for_guests_and_storage(name: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    both_ways(name, tmp_path_factory)


@pytest.mark.parametrize("name", PLANNED)
def test_for_planned_work(name: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    both_ways(name, tmp_path_factory)


def test_one_is_rehearsed_on_a_lab_like_the_cluster_and_the_drill_knows(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    end()
    spec = LabSpec(names=("north", "east", "south"), cluster="office", links=1, block=free_block(FIRST_BLOCK))
    lab = Lab.of(spec, tmp_path_factory.mktemp("office"), tied=True)
    try:
        operator = Operator(lab.hosts_toml)
        assert operator.until().exit == 0
        before = [(one["vmid"], one["node"], one["state"]) for one in operator.status().document["guests"]]

        ran = operator.fab("runbook.rehearse", "lost-node", "--set", "node=south", "--json", seconds=900)

        assert ran.exit == 0, ran.out + ran.err
        assert (ran.document["cluster"], ran.document["settings"]) == ("office", ["node=south", "start=all"])
        assert "start guest 105 on north" in ran.err
        assert [(one["vmid"], one["node"], one["state"]) for one in operator.status().document["guests"]] == before
        assert operator.runs() == []
        drilled = operator.fab("runbook.drill", "--lost", "south", "--json").document["guests"]
        (guest,) = (one for one in drilled if one["measured"])
        assert (guest["vmid"], bool(guest["proven_at"])) == (105, True)
        assert 0 < guest["recovery_seconds"] <= ran.document["seconds"] + 30
    finally:
        lab.down()
