"""The lab node that the tests of drain faults use."""

from __future__ import annotations

SPARE = "pve02"
"""Both of its VMs, 101 and 104, are stopped."""
