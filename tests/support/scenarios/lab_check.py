"""Setup and helpers that tests/system/test_check.py shares with other tests."""

from __future__ import annotations

TRUE_OF_THE_MACHINE = ("LNK-W-0002", "LNK-W-0003", "LNK-W-0005")
"""Links that other tests cut, or that have too little processor time: corosync itself measured both, in this hour."""
