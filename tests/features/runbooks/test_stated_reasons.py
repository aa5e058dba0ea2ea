"""A reason that a runbook passes is journaled as the operator's own, so it must not claim an observation."""

from __future__ import annotations

import re
from pathlib import Path

RUNBOOKS = Path(__file__).parents[3] / "runbooks"
EXECUTED_PARTS = re.compile(r"^```sh\n.*?^```|^\[values\]\n.*?^\+\+\+", re.M | re.S)
REASON = re.compile(r"--(?:off|accept)\b[^=\n]*='?([^'\n]*)")


def test_every_reason_that_a_shipped_runbook_passes_names_the_runbook_as_its_source() -> None:
    reasons = [
        (file.name.partition(".")[0], reason)
        for file in RUNBOOKS.glob("*.md")
        for part in EXECUTED_PARTS.findall(file.read_text())
        for reason in REASON.findall(part)
    ]

    assert {"site-lost", "lost-node", "guest-locked"} <= dict(reasons).keys()
    assert [(name, reason) for name, reason in reasons if not reason.endswith(f" runbook {name}")] == []
