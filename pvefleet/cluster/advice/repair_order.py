"""Order findings so that the first fix is not refused because of a problem that is listed after it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from pvefleet.core.finding import Finding
from pvefleet.findings.config import AUTHKEYS_DIFFER, CONF_COPIES_DIFFER, CONF_FAILS_RESTART, CONF_VERSIONS_DIFFER
from pvefleet.findings.links import LINK_DOWN
from pvefleet.findings.node import UNREACHABLE_BUT_MEMBER
from pvefleet.findings.pmxcfs import PMXCFS_HANGS, PMXCFS_NOT_RUNNING
from pvefleet.findings.quorum import (
    COROSYNC_NOT_RUNNING,
    EXPECTED_VOTES_SET_MANUALLY,
    QDEVICE_NOT_CONNECTED,
    QDEVICE_NOT_RUNNING,
)


def _copies_corosync_files(finding: Finding) -> bool:
    """Check that the fix copies a file from another node. The reference copy and the SSH keys are in /etc/pve."""
    return finding.code in (AUTHKEYS_DIFFER, CONF_FAILS_RESTART, CONF_VERSIONS_DIFFER) or any(
        step.task == "cluster.refresh-node" or "scp " in step.command for step in finding.advice
    )


def _reloads_corosync(finding: Finding) -> bool:
    """Check that the fix restores expected votes, which needs every node and link, and one corosync.conf."""
    return finding.code == EXPECTED_VOTES_SET_MANUALLY


_BLOCKS: Mapping[str, Callable[[Finding], bool]] = {
    PMXCFS_NOT_RUNNING: _copies_corosync_files,
    PMXCFS_HANGS: _copies_corosync_files,
    CONF_FAILS_RESTART: lambda finding: finding.code == COROSYNC_NOT_RUNNING and not _copies_corosync_files(finding),
    **dict.fromkeys((UNREACHABLE_BUT_MEMBER, LINK_DOWN, CONF_COPIES_DIFFER), _reloads_corosync),
    QDEVICE_NOT_RUNNING: lambda finding: finding.code == QDEVICE_NOT_CONNECTED,
}
"""For each code, a test of whether the problem keeps the fix of another finding from working."""


def in_repair_order(findings: Sequence[Finding]) -> list[Finding]:
    """Return *findings* with each problem in front of the first finding whose fix it blocks."""
    ordered = list(findings)
    # The codes at the top of the table move last, so that they stay in front of the others.
    for code, blocks in reversed(list(_BLOCKS.items())):
        if any(finding.code == code for finding in ordered):
            first = next((index for index, finding in enumerate(ordered) if blocks(finding)), len(ordered))
            ordered[first:] = sorted(ordered[first:], key=lambda finding: finding.code != code)
    return ordered
