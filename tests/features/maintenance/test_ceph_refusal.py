"""An unanswered ``ok-to-stop`` query never hides Ceph's refusal in another ``ok-to-stop`` query."""

from __future__ import annotations

from functools import partial

import pytest

from pvefleet.facts.storage.ceph import CEPH_STOP
from pvefleet.features.maintenance import ceph_steps
from tests.support.drain_stage import make_ceph_world
from tests.support.recorded_ceph import ok_to_stop


@pytest.mark.parametrize(
    ("osds", "monitors", "findings", "passes_if_accepted"),
    [
        ("healthy", "healthy", [], True),
        ("mgr-down", "mgr-down", ["DRN-W-0004"], True),
        ("mgr-and-mon-down", "mgr-and-mon-down", ["CEP-E-0001"], False),
        ("osd-down", None, ["CEP-E-0001"], False),
    ],
)
def test_accept_overrides_an_unanswered_ceph_ok_to_stop_query_but_not_a_refusal(
    osds: str, monitors: str | None, findings: list[str], *, passes_if_accepted: bool
) -> None:
    world = make_ceph_world()
    world["pve01"].overrides["ceph-stop-osds"] = ok_to_stop(osds, "osds")
    world["pve01"].overrides["ceph-stop-monitors"] = ok_to_stop(monitors, "monitors") if monitors else (124, "", "")
    facts = world.facts(*ceph_steps.RECOVERY_READS, CEPH_STOP)

    gate = partial(ceph_steps.ceph_can_spare, node="pve01", accepted=["DRN-W-0004:pve01"])

    assert [finding.code for finding in ceph_steps.findings(facts, ["pve01"])] == findings
    assert gate(facts).met is passes_if_accepted
