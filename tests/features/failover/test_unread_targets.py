"""Tests that a fact source that times out on a surviving node is an acceptable risk, and never an empty answer."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.features.failover.decide import FailoverOptions
from pvefleet.features.failover.procedure import Failover
from tests.support.failover_stage import stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.plans import facts_for

TIMED_OUT = (124, "", "")
FAILOVER = Failover(FailoverOptions("pve02"))


@pytest.mark.parametrize("source", ["room-storages", "room-machinery"])
def test_failover_goes_ahead_once_the_unread_source_is_accepted(tmp_path: Path, source: str) -> None:
    world = make_failover_world()
    world.vm(100, "pve02", "scsi0: nas:100/vm-100-disk-0.qcow2\nonboot: 1\n")
    for node in ("pve01", "pve03"):
        world[node].overrides[source] = TIMED_OUT
    facts = facts_for(FAILOVER, stage_with_dead_node(tmp_path / "stage", world).process("plan").run_context())

    refused = planning.plan(FAILOVER, facts, ()).report
    accepted = planning.plan(FAILOVER, facts, [Accept("FOV-W-0026", "", "the nodes are busy")]).report

    assert refused.refusals == ("FOV-W-0026:pve01", "FOV-W-0026:pve03")
    assert accepted.refusals == ()
    assert [(guest.target, guest.starts) for guest in accepted.guests] == [("pve01", True)]


@pytest.mark.parametrize(("source", "target"), [("room-machinery", "pve03"), ("zfs-snapshots", "pve01")])
def test_failover_does_not_silently_take_an_older_replica(tmp_path: Path, source: str, target: str) -> None:
    world = make_failover_world()
    world.guest(100, {"pve01": 600, "pve03": 60})
    world["pve03"].overrides[source] = TIMED_OUT
    facts = facts_for(FAILOVER, stage_with_dead_node(tmp_path / "stage", world).process("plan").run_context())

    report = planning.plan(FAILOVER, facts, ()).report

    assert report.refusals == ("FOV-W-0026:pve03",)
    assert [guest.target for guest in report.guests] == [target]
