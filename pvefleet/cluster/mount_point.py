"""Files in the directory /etc/pve that keep pmxcfs from mounting it, typically after a restore of /etc."""

from __future__ import annotations

from pvefleet.cluster.unit_failures import failure_lines
from pvefleet.core.advice import native_step, remark
from pvefleet.core.finding import Finding
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.services import UNIT_JOURNALS
from pvefleet.findings.pmxcfs import PMXCFS_NOT_RUNNING

# This is one command line, because the SSH keys of root are missing between the move and the start.
_MOVE_FILES_ASIDE = (
    remark("These files are not the configuration, which pmxcfs keeps in its database"),
    native_step(
        "Move them to /etc/pve.old and start pmxcfs on {subject}",
        "mountpoint -q /etc/pve || mv -T --backup=numbered /etc/pve /etc/pve.old; mkdir -p /etc/pve; "
        "systemctl reset-failed pve-cluster; systemctl start pve-cluster",
        node="{subject}",
    ),
)


def with_mount_point_as_cause(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return *finding* with its cause and fix if it reports a pmxcfs that has failed on a non-empty mount point."""
    if finding.code != PMXCFS_NOT_RUNNING or not _has_refused_mount_point(facts, finding.subject):
        return finding
    message = f"{finding.message}: the directory /etc/pve contains files, so it cannot be mounted"
    return PMXCFS_NOT_RUNNING.finding(finding.subject, message, finding.evidence, fix=_MOVE_FILES_ASIDE)


def _has_refused_mount_point(facts: ClusterFacts, name: str) -> bool:
    seen = facts.node(name).get(UNIT_JOURNALS)
    journal = (seen.value or {}).get("pve-cluster", ()) if seen else ()
    return any("mountpoint is not empty" in line for line in failure_lines(journal))
