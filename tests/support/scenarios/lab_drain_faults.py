"""The lab node that the tests of drain faults use."""

from __future__ import annotations

NODE_WITH_STOPPED_VMS = "pve02"
"""Both of its VMs, 101 and 104, are stopped."""
