"""The finding codes that changes raise in the areas that otherwise belong to reports."""

from __future__ import annotations

from pvefleet.core.findings import guest_power
from pvefleet.core.findings.catalogue import kinds_in

CODES_RAISED_BY_CHANGES: frozenset[str] = frozenset(
    {"ACM-W-0001", "GST-I-0014", "HAV-W-0033", "HAV-W-0034", "HAV-W-0035", "HAV-E-0036", "HAV-I-0037", "SIT-I-0006"}
    | {"HAV-W-0042", "OUT-W-0004", "OUT-E-0005", "STO-W-0010", "QUO-E-0007", "QUO-E-0008", "QUO-E-0009"}
    | {kind.code for kind in kinds_in(guest_power)}
)
"""The codes that a change raises. Those that also have a test case for a report are raised by that report too."""
