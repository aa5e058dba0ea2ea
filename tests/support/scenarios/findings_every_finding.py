"""Setup and helpers that tests/findings/test_every_finding.py shares with other tests."""

from __future__ import annotations

from pvefleet.findings import guest_power
from pvefleet.findings.catalogue import kinds_in

OF_CHANGES: frozenset[str] = frozenset(
    {"ACM-W-0001", "GST-I-0014", "HAV-W-0033", "HAV-W-0034", "HAV-W-0035", "HAV-E-0036", "HAV-I-0037", "SIT-I-0006"}
    | {"HAV-W-0042", "OUT-W-0004", "OUT-E-0005"}
    | {kind.code for kind in kinds_in(guest_power)}
)
"""Codes of these areas that a change raises; only those without a case come from nothing else."""
