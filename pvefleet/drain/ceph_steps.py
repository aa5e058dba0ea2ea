"""Ceph around nodes that go down on purpose: ``noout`` first, the checks before each, and ``noout`` off at the end.

How a procedure uses it::

    reads = … | ceph_steps.READS                         # findings and premise
    yield from ceph_steps.findings(facts, nodes)         # in findings
    Premise(…, ceph=ceph_steps.before(facts, nodes))     # a field ``ceph: CephBefore | None = None``
    ceph_steps.around(steps, premise.ceph, by=…)         # in lanes; or noout_step and release_step by themselves
    gate=(…, *ceph_steps.may_go(node)), gate_reads=ceph_steps.READS            # of the step that takes a node down
    settled=(…, *ceph_steps.back(premise.ceph)), reads=… | ceph_steps.BACK_READS   # of the step that sees it return
    yield from ceph_steps.recovery(premise.ceph, node, boots)                  # after it, before the next one's turn

Whose ``noout`` it is, Ceph itself keeps: a flag that somebody else has set is never taken back, whenever that was.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.cluster import ceph_health
from pvefleet.cluster.verdict import MET, Check, Verdict
from pvefleet.core.finding import Finding
from pvefleet.engine.procedure import Command, Step
from pvefleet.facts.ceph import NOOUT_KEY
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.ceph import CEPH_NEEDS_NODE
from pvefleet.findings.drain import NODE_HAS_CEPH

BACK_READS = frozenset({Section.CEPH})
"""What the steps here look at, and the checks that wait for Ceph to be well again."""
READS = BACK_READS | {Section.CEPH_STOP}
"""What findings look at, and the checks of :func:`may_go`."""

_SECONDS = 30.0
_WITHIN = 60.0
_PATIENCE = 1800.0
"""Seconds in which nodes that were switched on have their OSDs up."""
_RECOVERY = 7200.0
"""Seconds in which what was written meanwhile is copied to the OSDs that were away."""


@dataclass(frozen=True, slots=True)
class CephBefore:
    """Ceph before a change, as a part of its premise; None in its place where it is not concerned.

    Attributes:
        noout: was the flag set already? Then it is somebody else's, and stays.
        osds: those that were up and in: they have to be so again.
        through: the nodes whose ``ceph`` sets and takes back the flag: two where all go down, as one may not return.
    """

    noout: bool
    osds: tuple[int, ...]
    through: tuple[str, ...] = field(compare=False)


def findings(facts: ClusterFacts, nodes: Sequence[str]) -> Iterator[Finding]:
    """Yield what Ceph says against *nodes* going down one after another, and those of which it says nothing."""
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
    """Return how Ceph is before *nodes* go down; None where none of them runs a part of it, or it gives no answer."""
    if not any(ceph_health.runs_on(facts, node) for node in nodes) or not ceph_health.answers(facts).met:
        return None
    monitors = ceph_health.monitor_nodes(facts)
    stay = [name for name in monitors if name not in nodes]
    up = ceph_health.osds_there(facts)
    return CephBefore(ceph_health.noout_set(facts).met, up, tuple(stay[:1] or monitors[:2]))


def around(steps: Iterable[Step], ceph: CephBefore | None, *, by: str) -> tuple[Step, ...]:
    """Return *steps* with ``noout`` set before the first and taken back after the last, where it was not set before.

    Args:
        by: the change that does so, as it is typed: ``node.reboot pve02``.
    """
    if ceph is None or ceph.noout:
        return tuple(steps)
    off = release_step(ceph.through)
    return (replace(noout_step(ceph.through, by=by), restored_by=off.id, undo=None, temporary=False), *steps, off)


def noout_step(through: Sequence[str], *, by: str) -> Step:
    """Return the step that sets ``noout``, and notes in Ceph whose it is: it stays until somebody takes it back.

    By itself it is for a change that ends with nodes off, such as ``cluster.shutdown``.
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
    """Return that step for a single *node* that stays off. Where it runs no part of Ceph, nobody hears of it.

    Args:
        other: another node, through which the flag can be taken back once this one is down.
        accepted: the risks that were taken, each as ``CODE:SUBJECT``.
    """
    step = noout_step((node,), by=by)
    done = partial(_held_for, node=node, accepted=frozenset(accepted))
    return replace(step, done=(done,), undo=release_step(tuple(dict.fromkeys((node, other)))), is_cleanup=True)


def release_step(through: Sequence[str]) -> Step:
    """Return the step that takes ``noout`` back where a change of ours has set it, and leaves anybody else's.

    It asks for no more than an answer: of a node that does not come back, Ceph has to copy the data anew.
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
    """Return the nodes through which a ``noout`` is taken back that a change of ours has left, such as a shutdown."""
    return ceph_health.monitor_nodes(facts)[:2] if any(ceph_health.standing_findings(facts)) else ()


def release_when_well(through: Sequence[str]) -> Step:
    """Return the step that takes it back once nodes are on again: it waits until Ceph is well."""
    return replace(release_step(through), gate=(ceph_health.well,), gate_timeout=_PATIENCE)


def may_go(node: str, *, accepted: Collection[str] = ()) -> tuple[Check, ...]:
    """Return what has to hold before *node* goes down: Ceph says that it can do without it, or it runs none of it.

    Args:
        accepted: the risks that were taken, each as ``CODE:SUBJECT``: that Ceph gives no answer may be one.
    """
    return (partial(spared_by_ceph, node=node, accepted=frozenset(accepted)),)


def spared_by_ceph(facts: ClusterFacts, *, node: str, accepted: frozenset[str]) -> Verdict:
    """Can Ceph do without *node*, by its own word? Its silence may be accepted, its no never."""
    check = ceph_health.not_refused if _accepted(facts, node, accepted) else ceph_health.may_stop
    return check(facts, node=node)


def back(ceph: CephBefore | None) -> tuple[Check, ...]:
    """Return what has to hold once a node is back: all monitors in quorum, the OSDs up and in as before."""
    if ceph is None:
        return ()
    return (ceph_health.monitors_whole, partial(ceph_health.osds_up, before=ceph.osds))


def recovery(ceph: CephBefore | None, node: str, boots: Mapping[str, str]) -> Iterator[Step]:
    """Yield the step that waits until all data is whole again, after *node* was away and before the next one's turn.

    Args:
        boots: the nodes in the order of their turns, each with its boot id before: once the next one has gone down,
            nobody asks any more.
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
    """Is all data of Ceph whole, or has the next node gone down since it was?"""
    if following is not None:
        seen = next((one.machine.value for one in facts.responding_nodes if one.name == following[0]), None)
        if seen is None or seen.boot_id != following[1]:
            return MET
    return ceph_health.data_whole(facts)


def _held_for(facts: ClusterFacts, *, node: str, accepted: frozenset[str]) -> Verdict:
    """Is ``noout`` set, or is *node* not seen to need it? Whether it may go down at all, :func:`may_go` says."""
    needed = ceph_health.runs_on(facts, node) and not _accepted(facts, node, accepted)
    return ceph_health.noout_set(facts) if needed else MET


def _accepted(facts: ClusterFacts, node: str, accepted: frozenset[str]) -> bool:
    """Was it accepted that Ceph says nothing of *node*, and is that so?"""
    return f"{NODE_HAS_CEPH}:{node}" in accepted and not ceph_health.judged(facts, node=node).met
