"""Ceph during a planned node outage: set ``noout`` first, check before each node, and unset ``noout`` last.

The owner of ``noout`` is recorded in Ceph itself. A flag that someone else has set, at any time, is never unset.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from pvefleet.core.finding import Finding
from pvefleet.core.findings.ceph import CEPH_NEEDS_NODE, REBOOT_CANNOT_FINISH, SINGLE_REPLICA_DURING_OUTAGE
from pvefleet.core.findings.drain import CEPH_STATUS_UNKNOWN
from pvefleet.engine.commands import Command
from pvefleet.engine.steps import ActionStep, OnResume, Revert, Step, VerificationStep
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.storage.ceph import CEPH, NOOUT_KEY
from pvefleet.model.ceph import faults as ceph_faults
from pvefleet.model.ceph import health as ceph_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.verdict import MET, Check, Verdict

RECOVERY_READS = frozenset({CEPH, RUNS})
"""The sections that these steps read, as do the checks that wait for Ceph to be healthy again."""

_BLOCKING_FLAGS = ("noup", "norecover")
"""With one of these flags, the OSDs of a rebooted node never catch up."""
_OUTAGE_STATES = frozenset({"undersized", "degraded"})
"""The placement group states that a down OSD causes."""
_SECONDS = 30.0
_TIMEOUT = 60.0
_OSD_UP_TIMEOUT = 1800.0
"""Seconds for the OSDs of nodes that were powered on to come up."""
_RECOVERY_TIMEOUT = 7200.0
"""Seconds for Ceph to copy the intervening writes to the OSDs that were down."""


@dataclass(frozen=True, slots=True)
class CephBefore:
    """Ceph's state before a change, as part of the premise. A premise holds None if Ceph is not affected.

    Attributes:
        noout: the flag was already set. It then belongs to someone else and stays set.
        osds: the OSDs that were up and in, and must be so again afterwards.
        through: the nodes that run ``ceph`` to set and unset the flag. If all monitor nodes go down, there are two,
            because one may not return.
    """

    noout: bool
    osds: tuple[int, ...]
    through: tuple[str, ...] = field(compare=False)


def findings(cluster: Cluster, nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield Ceph's objections to taking *nodes* down one at a time, and the nodes for which Ceph gives no answer."""
    yield from ceph_health.noout_findings(cluster)
    for node in nodes:
        known, verdict = (
            ceph_health.has_ok_to_stop_answer(cluster, node=node),
            ceph_health.is_stop_not_refused(cluster, node=node),
        )
        if not verdict.met:
            yield CEPH_NEEDS_NODE.finding(node, verdict.why)
        elif not known.met:
            message = f"it is unknown whether the Ceph services on {node} can be stopped safely"
            yield CEPH_STATUS_UNKNOWN.finding(node, message, [ceph_faults.describe_silence(cluster) or known.why])
    dump = ceph_health.status_and_osd_map(cluster)[1].or_none
    if dump and not set(ceph_health.osd_hosts(cluster).values()).isdisjoint(nodes):
        for pool in (pool for pool in dump.pools if (pool.size, pool.min_size) == (2, 1)):
            message = f"Ceph pool {pool.name} (size 2, min_size 1) runs on a single replica while a node is down"
            yield SINGLE_REPLICA_DURING_OUTAGE.finding(pool.name, message, pool=pool.name)


def recovery_findings(cluster: Cluster, nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if a fault would fail the wait for Ceph after the reboot of the first of *nodes*.

    A daemon that is down on the first node is no such fault, because the reboot may repair it. Nothing is added to a
    refusal by Ceph itself.
    """
    if state_before(cluster, nodes) is None:
        return
    if all(ceph_health.is_stop_not_refused(cluster, node=node).met for node in nodes) and (
        obstacles := list(_recovery_obstacles(cluster, nodes[0]))
    ):
        message = f"the run would stop after the reboot of {nodes[0]}, because Ceph is not healthy"
        yield REBOOT_CANNOT_FINISH.finding(cluster.name or "cluster", message, obstacles)


def _recovery_obstacles(cluster: Cluster, first: str) -> Iterator[str]:
    seen_status, seen_dump = ceph_health.status_and_osd_map(cluster)
    status, dump = seen_status.or_none, seen_dump.or_none
    if status is None or dump is None:
        return
    returning = [node for node in ceph_faults.down_monitors(cluster, status).values() if node == first]
    if len(status.quorum_names) + len(returning) < status.monitors:
        yield ceph_health.all_monitors_in_quorum(cluster).why
    is_own_outage = set(ceph_faults.down_osds(cluster).values()) == {first}
    if not (pgs := ceph_health.all_pgs_clean(cluster, tolerated=_OUTAGE_STATES if is_own_outage else ())).met:
        yield pgs.why
    if "OSD_FULL" in status.checks:
        yield "a full OSD cannot recover"
    yield from (f"the Ceph {flag} flag is set" for flag in _BLOCKING_FLAGS if flag in dump.flags)


def state_before(cluster: Cluster, nodes: Collection[str]) -> CephBefore | None:
    """Return Ceph's state before *nodes* go down; None if they run no Ceph service or Ceph does not respond."""
    if (
        not any(ceph_health.runs_ceph_daemons(cluster, node) for node in nodes)
        or not ceph_health.is_ceph_responding(cluster).met
    ):
        return None
    monitors = ceph_health.monitor_nodes(cluster)
    stay = [name for name in monitors if name not in nodes]
    up = ceph_health.active_osd_ids(cluster)
    return CephBefore(ceph_health.is_noout_set(cluster).met, up, tuple(stay[:1] or monitors[:2]))


def with_noout(steps: Iterable[Step], ceph: CephBefore | None, *, by: str) -> tuple[Step, ...]:
    """Return *steps* between steps that set and unset ``noout``, unless the flag was already set.

    Args:
        by: the command that sets the flag, as it is typed: ``node.reboot pve02``.
    """
    if ceph is None or ceph.noout:
        return tuple(steps)
    off = unset_noout_step(ceph.through)
    return (_noout_step(ceph.through[0], by, ceph_health.is_noout_set, Revert.in_lane(off)), *steps, off)


def noout_step(through: Sequence[str], *, by: str) -> ActionStep:
    """Return the step that sets ``noout`` and records its owner in Ceph. The flag stays set until it is unset.

    Use this step alone for a change that ends with nodes powered off, such as ``cluster.shutdown``.
    """
    return _noout_step(through[0], by, ceph_health.is_noout_set, Revert.on_abort(unset_noout_step(through)))


def _noout_step(node: str, by: str, done: Check, revert: Revert, *, hidden_if_done: bool = False) -> ActionStep:
    return ActionStep(
        id="ceph/noout",
        title="set the Ceph noout flag to prevent rebalancing while OSDs are down",
        gate=(ceph_health.is_ceph_responding,),
        act=(
            Command(node, ("ceph", "config-key", "set", NOOUT_KEY, by), _SECONDS),
            Command(node, ("ceph", "osd", "set", ceph_health.NOOUT), _SECONDS),
        ),
        done=(done,),
        timeout=_TIMEOUT,
        hidden_if_done=hidden_if_done,
        revert=revert,
        on_resume=OnResume.REPEAT,
    )


def node_noout_step(node: str, other: str, *, by: str, accepted: Collection[str] = ()) -> ActionStep:
    """Return the ``noout`` step for a single *node* that stays off. It is hidden if the node runs no Ceph service.

    Args:
        other: another node, through which the flag can be unset once *node* is down.
        accepted: the accepted risks, each as ``CODE:SUBJECT``.
    """

    done = partial(_noout_set_if_needed, node=node, accepted=frozenset(accepted))
    unset = unset_noout_step(tuple(dict.fromkeys((node, other))))
    return _noout_step(node, by, done, Revert.on_abort(unset), hidden_if_done=True)


def unset_noout_step(through: Sequence[str], *, when_healthy: bool = False, atomic: bool = False) -> ActionStep:
    """Return the step that unsets ``noout`` if pvefleet has set it. A flag that someone else has set stays.

    The gate only requires that Ceph responds, because Ceph must rebalance the data of a node that does not return.
    After nodes were powered on again, *when_healthy* makes the step wait until Ceph is healthy.
    """
    return ActionStep(
        id="ceph/noout-off",
        title="unset the Ceph noout flag",
        gate=(ceph_health.is_ceph_healthy if when_healthy else ceph_health.is_ceph_responding,),
        gate_timeout=_OSD_UP_TIMEOUT if when_healthy else 0.0,
        parallel=True,
        act=tuple(
            Command(node, argv, _SECONDS)
            for node in through
            for argv in (("ceph", "osd", "unset", ceph_health.NOOUT), ("ceph", "config-key", "rm", NOOUT_KEY))
        ),
        done=(ceph_health.is_own_noout_cleared,),
        timeout=_TIMEOUT,
        atomic=atomic,
    )


def leftover_noout_nodes(cluster: Cluster) -> tuple[str, ...]:
    """Return the nodes through which to unset a ``noout`` that an earlier run, such as a shutdown, has left set."""
    return ceph_health.monitor_nodes(cluster)[:2] if any(ceph_health.noout_findings(cluster)) else ()


def ceph_can_spare(cluster: Cluster, *, node: str, accepted: Collection[str]) -> Verdict:
    """Check that Ceph reports that it can spare *node*. A missing answer can be accepted, but a refusal cannot."""
    check = ceph_health.is_stop_not_refused if _accepted(cluster, node, accepted) else ceph_health.is_ok_to_stop
    return check(cluster, node=node)


def node_return_checks(ceph: CephBefore | None) -> tuple[Check, ...]:
    """Return the checks for after a node's return: all monitors are in quorum, and the OSDs are up and in as before."""
    if ceph is None:
        return ()
    return (ceph_health.all_monitors_in_quorum, partial(ceph_health.are_osds_up, before=ceph.osds))


def recovery_steps(
    ceph: CephBefore | None, node: str, boots: Mapping[str, str], *, may_skip_nodes: bool
) -> Iterator[Step]:
    """Yield the step that waits for Ceph to recover all data after the outage of *node*, before the next node's turn.

    Args:
        boots: the nodes in the order of their turns, each with its previous boot ID. The step counts as done once the
            next node has gone down.
        may_skip_nodes: the next node may be skipped, so its boot ID cannot show that Ceph had recovered.
    """
    if ceph is None:
        return
    order = tuple(boots.items())
    following = next(iter(order[[name for name, _ in order].index(node) + 1 :]), None)
    yield VerificationStep(
        id=f"ceph/{node}",
        title=f"wait for Ceph to recover after the reboot of {node}",
        done=(partial(ceph_has_recovered, following=following),),
        timeout=_RECOVERY_TIMEOUT,
        on_resume=OnResume.TRUST_JOURNAL if may_skip_nodes else OnResume.REQUIRE,
    )


def ceph_has_recovered(cluster: Cluster, *, following: tuple[str, str] | None) -> Verdict:
    """Check that Ceph has recovered all data, or that the next node has already gone down."""
    if following is not None:
        seen = cluster.machines.get(following[0])
        if seen is None or seen.boot_id != following[1]:
            return MET
    return ceph_health.all_pgs_clean(cluster)


def _noout_set_if_needed(cluster: Cluster, *, node: str, accepted: Collection[str]) -> Verdict:
    """Check that ``noout`` is set if *node* is known to need it.

    :func:`ceph_can_spare` decides whether it may go down.
    """
    needed = ceph_health.runs_ceph_daemons(cluster, node) and not _accepted(cluster, node, accepted)
    return ceph_health.is_noout_set(cluster) if needed else MET


def _accepted(cluster: Cluster, node: str, accepted: Collection[str]) -> bool:
    """Return whether Ceph gives no answer about *node* and the operator has accepted that."""
    return f"{CEPH_STATUS_UNKNOWN}:{node}" in accepted and not ceph_health.has_ok_to_stop_answer(cluster, node=node).met
