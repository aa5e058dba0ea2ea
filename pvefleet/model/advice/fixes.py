"""Adapt the fixes of findings to the state of the whole cluster. Reports and plans both do so through :func:`advise`.

A rule that needs the cluster's facts belongs here, so that the finding and the last line give the same advice.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace

from pvefleet.core.advice import Effect, NextStep, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings import config, links, node, pmxcfs, quorum
from pvefleet.core.findings.catalogue import kind_by_code
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import UNKNOWN_HOST, ClusterFacts
from pvefleet.facts.demand import if_polled
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.advice.cautions import with_caution
from pvefleet.model.advice.common_cause import FILE_FAULTS, with_common_cause
from pvefleet.model.advice.prerequisites import with_prerequisite


@if_polled()
def advise(
    facts: ClusterFacts, findings: Iterable[Finding], *, planned_task: str = "", tolerated: Collection[Finding] = ()
) -> list[Finding]:
    """Return *findings* with fixes that are safe and work now, in the order of repair. A second call changes nothing.

    Args:
        planned_task: the task whose plan has the *findings*; empty for a report.
        tolerated: the findings that do not block that plan. Their fixes come after the change, so need not work now.
    """
    facts, advised = with_advice_facts(facts), []
    for finding in findings:
        if finding not in tolerated:
            finding = with_common_cause(facts, finding)
            finding = with_prerequisite(facts, finding, planned_task)
        finding = _with_investigation(finding)
        # No rule may replace the fix after this one, or the caution would be lost.
        finding = with_caution(facts, finding)
        advised.append(_for_saved_copy(facts, finding))
    return _in_repair_order(advised)


def _with_investigation(finding: Finding) -> Finding:
    """Put the investigation of a lasting failure in front of a fix that would only repeat what has failed."""
    if set(finding.investigation) <= set(finding.advice):
        return finding
    starts_again = any(step.effect in (Effect.STARTS_UNIT, Effect.RESTARTS_UNIT) for step in finding.advice[:1])
    if starts_again or kind_by_code(finding.code).has_generic_fix(finding):
        return finding.with_advice((*finding.investigation, *finding.advice))
    return replace(finding, investigation=())


def _for_saved_copy(facts: ClusterFacts, finding: Finding) -> Finding:
    """Return *finding* with commands that work after ``--offline``, when there may be no hosts.toml yet."""
    if not facts.saved_copy.path:
        return finding
    steps = [_on_copy(step, facts.saved_copy.path) for step in finding.advice]
    needs_nodes = any(step.call and not step.call.has_option("--offline") for step in steps)
    if needs_nodes and not facts.saved_copy.has_inventory:
        address = "ADDRESS" if facts.here == UNKNOWN_HOST else facts.here
        discover = pvefleet_step("First create hosts.toml", TaskCall("cluster.discover", address))
        steps = [discover, *(step for step in steps if step != discover)]
    return finding.with_advice(steps)


def _on_copy(step: NextStep, path: str) -> NextStep:
    if step.call and step.task == "runbook.drill" and not step.call.has_option("--offline"):
        command = step.call.plus("--offline", path)
        return replace(step, text="Then renew the copy, and repeat the drill", command=command)
    return step


def _copies_corosync_files(finding: Finding) -> bool:
    """Check that the fix copies a file from another node. The reference copy and the SSH keys are in /etc/pve."""
    return finding.code in FILE_FAULTS or any(
        step.task == "cluster.refresh-node" or step.effect is Effect.COPIES_FROM_NODE for step in finding.advice
    )


def _only_starts_corosync(finding: Finding) -> bool:
    return finding.code == quorum.COROSYNC_NOT_RUNNING and not _copies_corosync_files(finding)


def _reloads_corosync(finding: Finding) -> bool:
    """Check that the fix restores expected votes, which needs every node and link, and one corosync.conf."""
    return finding.code == quorum.EXPECTED_VOTES_SET_MANUALLY


_BLOCKS: Mapping[str, Callable[[Finding], bool]] = {
    pmxcfs.PMXCFS_NOT_RUNNING: _copies_corosync_files,
    pmxcfs.PMXCFS_HANGS: _copies_corosync_files,
    config.CONF_FAILS_RESTART: _only_starts_corosync,
    node.UNREACHABLE_BUT_MEMBER: _reloads_corosync,
    links.LINK_DOWN: _reloads_corosync,
    config.CONF_COPIES_DIFFER: _reloads_corosync,
    quorum.QDEVICE_NOT_RUNNING: lambda finding: finding.code == quorum.QDEVICE_NOT_CONNECTED,
}
"""For each code, a test of whether the problem keeps the fix of another finding from working."""


def _in_repair_order(findings: Iterable[Finding]) -> list[Finding]:
    """Return *findings* with each problem in front of the first finding whose fix it blocks."""
    ordered = list(findings)
    # The codes at the top of the table move last, so that they stay in front of the others.
    for code, blocks in reversed(list(_BLOCKS.items())):
        if any(finding.code == code for finding in ordered):
            first = next((index for index, finding in enumerate(ordered) if blocks(finding)), len(ordered))
            ordered[first:] = sorted(ordered[first:], key=lambda finding: finding.code != code)
    return ordered
