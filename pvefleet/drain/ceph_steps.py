"""Ceph during a planned node outage: set ``noout`` first, check before each node, and unset ``noout`` last.

Usage in a procedure::

    reads = … | ceph_steps.READS                         # findings and premise
    yield from ceph_steps.findings(facts, nodes)         # in findings
    Premise(…, ceph=ceph_steps.before(facts, nodes))     # a field ``ceph: CephBefore | None = None``
    ceph_steps.around(steps, premise.ceph, by=…)         # in lanes; or noout_step and release_step by themselves
    gate=(…, *ceph_steps.may_go(node)), gate_reads=ceph_steps.READS            # of the step that takes a node down
    settled=(…, *ceph_steps.back(premise.ceph)), reads=… | ceph_steps.BACK_READS   # of the step that awaits its return
    yield from ceph_steps.recovery(premise.ceph, node, boots)                  # before the next node's turn

The owner of ``noout`` is recorded in Ceph itself. A flag that someone else has set, at any time, is never unset.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.cluster import ceph_health
from pvefleet.cluster.verdict import MET, Check, Verdict
from pvefleet.core.finding import Finding
from pvefleet.engine.procedure import Command, Step
from pvefleet.facts.ceph import CEPH, CEPH_STOP, NOOUT_KEY
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.ceph import CEPH_NEEDS_NODE
from pvefleet.findings.drain import NODE_HAS_CEPH

BACK_READS = frozenset({CEPH})
"""The sections that these steps read, as do the checks that wait for Ceph to be healthy again."""
READS = BACK_READS | {CEPH_STOP}
"""The sections that the findings and the checks of :func:`may_go` read."""

_SECONDS = 30.0
_WITHIN = 60.0
_PATIENCE = 1800.0
"""Seconds for the OSDs of nodes that were powered on to come up."""
_RECOVERY = 7200.0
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


def findings(facts: ClusterFacts, nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield Ceph's objections to taking *nodes* down one at a time, and the nodes for which Ceph gives no answer."""
    yield from ceph_health.standing_findings(facts)
    for node in nodes:
        known, verdict = ceph_health.judged(facts, node=node), ceph_health.not_refused(facts, node=node)
        if not verdict.met:
            yield CEPH_NEEDS_NODE.finding(node, verdict.why)
        elif not known.met:
            yield NODE_HAS_CEPH.finding(
                node, f"it is unknown whether the Ceph services on {node} can be stopped safely", [known.why]
            )


def before(facts: ClusterFacts, nodes: Collection[str]) -> CephBefore | None:
    """Return Ceph's state before *nodes* go down; None if they run no Ceph service or Ceph does not respond."""
    if not any(ceph_health.runs_on(facts, node) for node in nodes) or not ceph_health.answers(facts).met:
        return None
    monitors = ceph_health.monitor_nodes(facts)
    stay = [name for name in monitors if name not in nodes]
    up = ceph_health.osds_there(facts)
    return CephBefore(ceph_health.noout_set(facts).met, up, tuple(stay[:1] or monitors[:2]))


def around(steps: Iterable[Step], ceph: CephBefore | None, *, by: str) -> tuple[Step, ...]:
    """Return *steps* between steps that set and unset ``noout``, unless the flag was already set.

    Args:
        by: the command that sets the flag, as it is typed: ``node.reboot pve02``.
    """
    if ceph is None or ceph.noout:
        return tuple(steps)
    off = release_step(ceph.through)
    return (replace(noout_step(ceph.through, by=by), restored_by=off.id, undo=None, temporary=False), *steps, off)


def noout_step(through: Sequence[str], *, by: str) -> Step:
    """Return the step that sets ``noout`` and records its owner in Ceph. The flag stays set until it is unset.

    Use this step alone for a change that ends with nodes powered off, such as ``cluster.shutdown``.
    """
    return Step(
        id="ceph/noout",
        title="set the Ceph noout flag to prevent rebalancing while OSDs are down",
        reads=BACK_READS,
        gate=(ceph_health.answers,),
        act=(
            Command(through[0], ("ceph", "config-key", "set", NOOUT_KEY, by), _SECONDS),
            Command(through[0], ("ceph", "osd", "set", ceph_health.NOOUT), _SECONDS),
        ),
        done=(ceph_health.noout_set,),
        timeout=_WITHIN,
        undo=release_step(through),
        temporary=True,
    )


def noout_of(node: str, other: str, *, by: str, accepted: Collection[str] = ()) -> Step:
    """Return the ``noout`` step for a single *node* that stays off. It is hidden if the node runs no Ceph service.

    Args:
        other: another node, through which the flag can be unset once *node* is down.
        accepted: the accepted risks, each as ``CODE:SUBJECT``.
    """
    step = noout_step((node,), by=by)
    done = partial(_held_for, node=node, accepted=frozenset(accepted))
    return replace(step, done=(done,), undo=release_step(tuple(dict.fromkeys((node, other)))), is_cleanup=True)


def release_step(through: Sequence[str]) -> Step:
    """Return the step that unsets ``noout`` if pvefleet has set it. A flag that someone else has set stays.

    The gate only requires that Ceph responds, because Ceph must rebalance the data of a node that does not return.
    """
    return Step(
        id="ceph/noout-off",
        title="unset the Ceph noout flag",
        reads=BACK_READS,
        gate=(ceph_health.answers,),
        parallel=True,
        act=tuple(
            Command(node, argv, _SECONDS)
            for node in through
            for argv in (("ceph", "osd", "unset", ceph_health.NOOUT), ("ceph", "config-key", "rm", NOOUT_KEY))
        ),
        done=(ceph_health.noout_not_ours,),
        timeout=_WITHIN,
    )


def left(facts: ClusterFacts) -> tuple[str, ...]:
    """Return the nodes through which to unset a ``noout`` that an earlier run, such as a shutdown, has left set."""
    return ceph_health.monitor_nodes(facts)[:2] if any(ceph_health.standing_findings(facts)) else ()


def release_when_well(through: Sequence[str]) -> Step:
    """Return the step that unsets ``noout`` after nodes were powered on again. It waits until Ceph is healthy."""
    return replace(release_step(through), gate=(ceph_health.well,), gate_timeout=_PATIENCE)


def may_go(node: str, *, accepted: Collection[str] = ()) -> tuple[Check, ...]:
    """Return the gates for taking *node* down: Ceph reports that this is safe, or the node runs no Ceph service.

    Args:
        accepted: the accepted risks, each as ``CODE:SUBJECT``. A missing answer from Ceph can be one of them.
    """
    return (partial(spared_by_ceph, node=node, accepted=frozenset(accepted)),)


def spared_by_ceph(facts: ClusterFacts, *, node: str, accepted: frozenset[str]) -> Verdict:
    """Check that Ceph reports that it can spare *node*. A missing answer can be accepted, but a refusal cannot."""
    check = ceph_health.not_refused if _accepted(facts, node, accepted) else ceph_health.may_stop
    return check(facts, node=node)


def back(ceph: CephBefore | None) -> tuple[Check, ...]:
    """Return the checks for after a node's return: all monitors are in quorum, and the OSDs are up and in as before."""
    if ceph is None:
        return ()
    return (ceph_health.monitors_whole, partial(ceph_health.osds_up, before=ceph.osds))


def recovery(ceph: CephBefore | None, node: str, boots: Mapping[str, str]) -> Iterator[Step]:
    """Yield the step that waits for Ceph to recover all data after the outage of *node*, before the next node's turn.

    Args:
        boots: the nodes in the order of their turns, each with its previous boot ID. The step counts as done once the
            next node has gone down.
    """
    if ceph is None:
        return
    order = tuple(boots.items())
    following = next(iter(order[[name for name, _ in order].index(node) + 1 :]), None)
    yield Step(
        id=f"ceph/{node}",
        title=f"wait for Ceph to recover after the reboot of {node}",
        reads=BACK_READS,
        gate=(),
        act=(),
        done=(partial(recovered, following=following),),
        timeout=_RECOVERY,
    )


def recovered(facts: ClusterFacts, *, following: tuple[str, str] | None) -> Verdict:
    """Check that Ceph has recovered all data, or that the next node has already gone down."""
    if following is not None:
        seen = next((node.machine.value for node in facts.responding_nodes if node.name == following[0]), None)
        if seen is None or seen.boot_id != following[1]:
            return MET
    return ceph_health.data_whole(facts)


def _held_for(facts: ClusterFacts, *, node: str, accepted: frozenset[str]) -> Verdict:
    """Check that ``noout`` is set if *node* is known to need it. :func:`may_go` decides whether it may go down."""
    needed = ceph_health.runs_on(facts, node) and not _accepted(facts, node, accepted)
    return ceph_health.noout_set(facts) if needed else MET


def _accepted(facts: ClusterFacts, node: str, accepted: frozenset[str]) -> bool:
    """Return whether Ceph gives no answer about *node* and the operator has accepted that."""
    return f"{NODE_HAS_CEPH}:{node}" in accepted and not ceph_health.judged(facts, node=node).met
