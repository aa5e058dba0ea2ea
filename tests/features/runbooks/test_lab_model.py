"""Test the specification of the lab that runbook.rehearse builds to model a cluster."""

from __future__ import annotations

import pytest

from lab.spec import LabSpec
from pvefleet.features.runbooks.lab_model import model_lab
from pvefleet.features.runbooks.list_show_print_command import load_runbook_context
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World


def spec_for(world: World) -> LabSpec:
    return LabSpec(**model_lab(load_runbook_context(fleet_of(world), "rolling-reboot", (), "en").facts).spec)


@pytest.mark.slow
def test_rehearsal_lab_has_as_many_ceph_osds_per_node_as_the_real_cluster() -> None:
    small = make_ceph_world()
    assert small.ceph is not None
    small.ceph.osds = {"0": "pve01", "1": "pve02", "2": "pve03"}

    assert [spec_for(world).ceph for world in (make_drain_world(), small, make_ceph_world())] == [0, 1, 2]
