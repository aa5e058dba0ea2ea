"""A rebuilt site neither releases nor restores a guest that its standby has taken over."""

from __future__ import annotations

import pytest

from pvefleet.core.program import PROGRAM
from tests.support.in_memory.node import NOW
from tests.support.pasting import Pasted, paste
from tests.support.standby import SiteWorld, two_clusters

pytestmark = pytest.mark.slow


@pytest.fixture
def prod() -> SiteWorld:
    """Return prod after a rebuild, in which VM 100 is held although its disk has survived."""
    site = two_clusters().other
    site.nas = []
    site.hold(100, site="")
    site.answer_all("restore-origin", "fingerprint\n1 2\n")
    return site


def run(site: SiteWorld, arguments: str) -> Pasted:
    return paste(site, f"{PROGRAM} {arguments}")


def codes(site: SiteWorld, arguments: str) -> set[str]:
    return {finding.code for finding in run(site, arguments).findings}


def test_node_restore_keeps_a_guest_held_that_runs_on_the_standby(prod: SiteWorld) -> None:
    assert codes(prod, "node.restore pve01") == set()
    prod.other.take_over(100)

    (finding,) = run(prod, "node.restore pve01").findings

    assert finding.message == "guest 100 stays held: guest 100 runs on dr-pve01"
    assert "guest.shutdown 100 --hold-for dr" in finding.fix


def test_node_restore_states_that_an_unreachable_standby_was_not_compared(prod: SiteWorld) -> None:
    prod.other.lose()

    (finding,) = run(prod, "node.restore pve01").findings

    assert (finding.code, finding.subject, finding.acceptable) == ("SBY-W-0014", "dr", True)


def test_guest_restore_and_cluster_check_report_a_guest_that_runs_on_the_standby(prod: SiteWorld) -> None:
    prod.backup(100, prod.config_text(100))
    prod.other.take_over(100)
    prod.other.take_over(102)

    assert "SBY-E-0006" in codes(prod, "guest.restore 100")
    assert "SBY-E-0006" not in codes(prod, "guest.restore 100 --as 900")
    assert "SBY-E-0006" in codes(prod, "cluster.check")


@pytest.mark.parametrize("is_rebuilt", [True, False])
def test_takeover_spares_the_volumes_of_a_guest_that_a_rebuilt_standby_has_forgotten(is_rebuilt: bool) -> None:
    standby = two_clusters()
    standby.storage_contents["pve02"] = {("local-lvm", "lvmthin"): ("vm-100-disk-0",)}
    standby.answer_all("restore-origin", f"fingerprint\n1 {int(NOW)}\n" if is_rebuilt else "")

    findings = run(standby, "guest.restore @all --from prod --start none").findings

    blocked = [finding.subject for finding in findings if finding.code == "DAT-W-0001"]
    assert blocked == (["100"] if is_rebuilt else [])
