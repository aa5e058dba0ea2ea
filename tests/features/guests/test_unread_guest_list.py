"""A guest list that was not read is reported as such, and not as a selector that matches nothing."""

from __future__ import annotations

import shutil

import pytest

from pvefleet.core.errors import ExitCode, Refused
from pvefleet.engine import planning
from pvefleet.engine.planning import plan_reads
from pvefleet.features.guests.selection import select_single_guest
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.features.snapshots.retention import Keep
from tests.support.etc_pve import write_etc_pve
from tests.support.forked import pvefleet
from tests.support.in_memory.world import World
from tests.support.scenarios.delete_snapshots import prune


def facts_without_guest_list(reads):
    world = World(3)
    world.vm(100, "pve01")
    for node in world.nodes.values():
        node.overrides |= dict.fromkeys(("guest-configs", "guest-configs-all", "vmlist"), (1, "", "Input/output error"))
    return world.facts(*reads)


def test_selecting_one_guest_names_the_source_that_was_not_read():
    with pytest.raises(Refused, match=r"the guest list could not be read: /etc/pve/nodes/.* on pve01: "):
        select_single_guest(facts_without_guest_list(plan_reads(CreateSnapshots)), "100")


@pytest.mark.parametrize("procedure", [CreateSnapshots("@all", "x1"), prune(Keep(last=1))], ids=["create", "prune"])
def test_change_to_all_guests_is_refused_with_the_source_that_was_not_read(procedure):
    report = planning.plan(procedure, facts_without_guest_list(planning.plan_reads(procedure)), ()).report

    assert report.refusals[-1].startswith("the guest list could not be read: ")


@pytest.mark.slow
def test_copy_of_etc_pve_without_its_nodes_directory_is_no_wrong_selector(tmp_path):
    copy = write_etc_pve(tmp_path / "pve")
    shutil.rmtree(copy / "nodes")

    result = pvefleet("snapshot.config", "100", "current", "--offline", str(copy))

    assert result.exit == ExitCode.WARNING
    assert "error: the guest list could not be read: " in result.err
    assert "/etc/pve/nodes" in result.err
