"""The link warnings that a healthy lab can have."""

from __future__ import annotations

TOLERATED_LINK_WARNINGS = ("LNK-W-0002", "LNK-W-0003", "LNK-W-0005")
"""Corosync reports these for the last hour if another test has cut a link, or if the host was short of CPU time."""
