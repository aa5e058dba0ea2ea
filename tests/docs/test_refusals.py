"""Check that docs/cluster.md lists every finding that can block a change of the cluster's membership."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.finding import Severity
from pvefleet.core.findings.catalogue import CATALOGUE

DOCS = Path(__file__).resolve().parents[2] / "docs"


@pytest.mark.parametrize("family", ["JOI", "QNT", "REM", "SEP"])
def test_cluster_page_lists_every_finding_that_blocks_a_membership_change(family: str) -> None:
    text = (DOCS / "cluster.md").read_text()
    blocking = [kind for kind in CATALOGUE if kind.code.startswith(family)]
    blocking = [kind for kind in blocking if kind.severity is Severity.CRITICAL or kind.acceptable]
    assert blocking
    assert [kind.code for kind in blocking if kind.code not in text] == []
