"""Decide whether a node needs an upgrade or a reboot, and report its package changes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from parsers.apt_get_s import PackageChange
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.reboots import REBOOT_NOT_NEEDED
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.reports.packages import NodePackages
from pvefleet.engine.reports.runs import SKIPPED, Details
from pvefleet.engine.steps import DecisionStep, Step
from pvefleet.facts.host.next_boot import NEXT_BOOT, NextBoot
from pvefleet.facts.host.upgrade import UPGRADE
from pvefleet.features.maintenance import update_packages
from pvefleet.features.maintenance.sources.packages import LISTS_AGE, PACKAGE_CHANGES, PACKAGES
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet

_KERNEL_PACKAGE = re.compile(r"(?:proxmox|pve)-kernel-([0-9].*-pve)(?:-signed)?")
_DECISION_TIMEOUT = 120.0


def needs_reboot(cluster: Cluster, node: str) -> bool | None:
    """Return whether a reboot would change the kernel of *node*, or None if that is unknown."""
    boot = cluster.node(node).kernels.or_none
    return None if boot is None else boot.kernel != boot.running


def needs_upgrade(cluster: Cluster, node: str) -> bool | None:
    """Return whether apt would change a package according to the current package lists, or None if that is unknown."""
    state, upgrade = cluster.node(node)[PACKAGES].or_none, cluster.node(node).pending_upgrade.or_none
    if state is None or upgrade is None:
        return None
    return bool(state.half_done or upgrade.installs or upgrade.removals)


def is_idle(cluster: Cluster, node: str, *, update: bool) -> bool:
    """Return whether *node* is known to have no pending kernel and, with *update*, nothing to upgrade."""
    return needs_reboot(cluster, node) is False and (not update or needs_upgrade(cluster, node) is False)


def cheaper_remedies(cluster: Cluster, nodes: Sequence[str], *, update: bool) -> Iterator[Finding]:
    """Yield a finding for each node whose reboot would not change its kernel."""
    for node in nodes:
        if is_idle(cluster, node, update=update):
            packages = ", and nothing to upgrade according to its current package lists" if update else ""
            arguments = (*nodes, *(("--update",) if update else ()))
            yield REBOOT_NOT_NEEDED.finding(node, f"{node} has no pending kernel{packages}", nodes=arguments)
        elif update and _can_upgrade_in_place(cluster, node):
            yield REBOOT_NOT_NEEDED.finding(
                node,
                f"the pending upgrade of {node} does not change its kernel",
                fix=(
                    pvefleet_step(
                        "", TaskCall("node.update {subject}"), condition="To upgrade without moving guests or rebooting"
                    ),
                ),
            )


def restarts_corosync(cluster: Cluster, node: str) -> bool:
    """Return whether the pending upgrade of *node* includes corosync, whose package restarts it if it runs."""
    if cluster.is_standalone:
        return False
    upgrade = cluster.node(node).pending_upgrade.or_none
    return upgrade is not None and any(package.name == "corosync" for package in upgrade.installs)


def _can_upgrade_in_place(cluster: Cluster, node: str) -> bool:
    """Return whether ``node.update`` would accept the pending upgrade of *node*, and leave no kernel pending."""
    return (
        update_packages.upgrade_is_allowed(cluster, node=node).met
        and not restarts_corosync(cluster, node)
        and pending_packages(cluster, node).needs_reboot is False
    )


def decision_step(
    node: str, since: int, steps: Iterable[Step], *, reboots: bool, blocked: bool = False
) -> DecisionStep:
    """Return the step that decides, from the new package lists, whether the *steps* of *node* are skipped.

    Args:
        since: how many times pvefleet had run ``apt-get update`` on the node before this run.
        reboots: a pending kernel also counts.
        blocked: a guest cannot leave the node, so the run must stop if the node cannot be skipped.
    """
    known = partial(_need_is_known, node=node, number=since + 1, reboots=reboots)
    skip = partial(_has_nothing_to_do, node=node, reboots=reboots)
    return DecisionStep(
        id=f"needed/{node}",
        title=f"include {node} only if it needs an upgrade{' or a reboot' if reboots else ''}",
        gate=(known, *((partial(_needs_no_drain, node=node),) if blocked else ())),
        gate_timeout=_DECISION_TIMEOUT,
        skip_if=skip,
        skips=tuple(step.id for step in steps),
    )


def _need_is_known(cluster: Cluster, *, node: str, number: int, reboots: bool) -> Verdict:
    if needs_upgrade(cluster, node) is None:
        return unmet(f"the pending upgrades of {node} could not be read")
    if (update_packages.apt_update_count(cluster, node) or 0) < number:
        return unmet(f"apt-get update has not finished on {node}")
    return unmet(f"the kernels of {node} could not be read") if reboots and needs_reboot(cluster, node) is None else MET


def _has_nothing_to_do(cluster: Cluster, *, node: str, reboots: bool) -> Verdict:
    if needs_upgrade(cluster, node) is not False:
        return unmet("package changes are pending")
    if reboots and needs_reboot(cluster, node) is not False:
        return unmet("a kernel is pending")
    return Verdict(True, "nothing to upgrade" + (" and no pending kernel" if reboots else ""))


def _needs_no_drain(cluster: Cluster, *, node: str) -> Verdict:
    if needs_upgrade(cluster, node) or needs_reboot(cluster, node):
        return failed_permanently(
            f"{node} needs an upgrade or a reboot, but not all of its guests can be migrated. "
            f"Show the blockers: {PROGRAM} node.reboot {node} --update --plan"
        )
    return MET


def pending_packages(cluster: Cluster, node: str) -> NodePackages:
    """Return what an upgrade of *node* would change according to its current package lists."""
    upgrade, boot = cluster.node(node).pending_upgrade.or_none, cluster.node(node).kernels.or_none
    if upgrade is None:
        return _node_packages(cluster, node, None, None)
    if boot is not None:
        matches = (_KERNEL_PACKAGE.fullmatch(package.name) for package in upgrade.installs)
        boot = replace(boot, installed=(*boot.installed, *(match[1] for match in matches if match)))
    return _node_packages(cluster, node, (*upgrade.installs, *upgrade.removals), boot)


def package_results(outcome: Outcome[Any], since: Mapping[str, int]) -> Details:
    """Return each node's package changes, pending kernel and kept configuration files."""
    if outcome.reverted or not outcome.observe:
        return Details()
    cluster = outcome.observe(frozenset({PACKAGES, PACKAGE_CHANGES, UPGRADE, NEXT_BOOT, LISTS_AGE}))
    packages = tuple(_upgrade_result(cluster, node, since[node]) for node in sorted(since))
    if not outcome.done:
        return Details(packages=packages)
    skipped = [node for node in sorted(since) if outcome.phases.get(f"needed/{node}") == SKIPPED]
    notes = [f"skipped, because there was nothing to do: {listed(skipped)}"] if skipped else []
    return Details(packages=packages, notes=(*notes, *update_packages.kept_files(cluster, tuple(since))))


def _upgrade_result(cluster: Cluster, node: str, since: int) -> NodePackages:
    changes = _changes_made(cluster, node, update_packages.upgrade_number(since))
    return _node_packages(cluster, node, changes, cluster.node(node).kernels.or_none)


def _changes_made(cluster: Cluster, node: str, number: int) -> tuple[PackageChange, ...] | None:
    state, record = cluster.node(node)[PACKAGES].or_none, cluster.node(node)[PACKAGE_CHANGES].or_none
    if state is None or record is None:
        return None
    if record.number == number:
        return record.changes
    # An older release upgrades a node without recording the previous versions.
    return None if state.upgraded >= number else ()


def _node_packages(
    cluster: Cluster, node: str, changes: tuple[PackageChange, ...] | None, boot: NextBoot | None
) -> NodePackages:
    upgrade = cluster.node(node).pending_upgrade.or_none
    return NodePackages(
        node=node,
        changes=None if changes is None else tuple(sorted(changes, key=lambda change: change.name)),
        pending=None if upgrade is None else len(upgrade.installs) + len(upgrade.removals),
        held_back=None if upgrade is None else upgrade.held_back,
        needs_reboot=None if boot is None else boot.kernel != boot.running,
        kernel=boot.kernel if boot else "",
        lists_age=cluster.node(node)[LISTS_AGE].or_none,
    )
