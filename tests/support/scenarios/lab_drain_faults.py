"""Setup and helpers that tests/system/test_drain_faults.py shares with other tests."""

from __future__ import annotations

SPARE = "pve02"
"""Its two machines are off: 101 and 104."""
