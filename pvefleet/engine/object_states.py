"""Read the identity and content of a step's targets from facts, and keep them in the run journal. No I/O."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from parsers.guest_conf import GuestConf
from pvefleet.core.node_runtime.allow_list.guests import check_guest_line
from pvefleet.core.node_runtime.allow_list.lines import WITHHELD, placeholder, without_digits
from pvefleet.engine.codec import decode, encode
from pvefleet.engine.journal import OBJECTS, Entry
from pvefleet.engine.steps import ActionStep, Step, commands_of
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.base import QUORUM
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.marks import GUEST_MARKS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.section import Reads
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.identity import identity_of, is_same_guest
from pvefleet.model.guests.ownership import guest_list_of
from pvefleet.model.node import ClusterNode

_CHANGED_BY_RUNS = ("lock", "parent", "onboot", "unused", "meta")
"""The guest options that a run's own earlier steps and failed attempts change."""
_SEPARATOR = "/"
"""Follows the digest of what may be shown of a value. A digest of the withheld rest comes next, but only in memory."""


@dataclass(frozen=True, slots=True)
class ObjectState:
    """An object as one poll has shown it.

    Attributes:
        identity: what tells the object from another with the same name. Empty if there is no such object.
        content: a digest of each part that a step would discard, by the part's name. None if it was not recorded.
        running: the guest was known to be running. This is recorded together with the content.
    """

    identity: Mapping[str, str]
    content: Mapping[str, str] | None = None
    running: bool = False


@dataclass(frozen=True, slots=True)
class Observation:
    """The objects of one journal entry, by key, with the Unix time on each node when they were read."""

    objects: Mapping[str, ObjectState] = field(default_factory=dict)
    clocks: Mapping[str, int] = field(default_factory=dict)

    @property
    def text(self) -> str:
        """The JSON text that the journal stores. It has no digest of a withheld text, which could be guessed."""
        objects = {
            key: replace(
                state, content=state.content and {name: _stored(digest) for name, digest in state.content.items()}
            )
            for key, state in self.objects.items()
        }
        return json.dumps(encode(replace(self, objects=objects)), separators=(",", ":"))


@dataclass(frozen=True, slots=True)
class RecordedObject:
    """An object as the operator has last consented to it, or as the run has created it, at the journal's time *at*."""

    state: ObjectState
    clocks: Mapping[str, int]
    at: str


def recorded_objects(entries: Iterable[Entry]) -> dict[str, RecordedObject]:
    """Return the latest record of each object in a journal. Releases up to 0.4.0 wrote none."""
    found: dict[str, RecordedObject] = {}
    for entry in (entry for entry in entries if entry.step == OBJECTS):
        seen = decode(Observation, json.loads(entry.why))
        found |= {key: RecordedObject(state, seen.clocks, entry.at) for key, state in seen.objects.items()}
    return found


def targets_of(steps: Iterable[Step]) -> Iterator[tuple[Step, Target]]:
    """Yield each step with each of its targets."""
    return ((step, target) for step in steps for target in step.targets)


def observe_objects(cluster: Cluster, targets: Iterable[tuple[Step, Target]]) -> Observation:
    """Return the state of each target that the facts show. The content is kept only where a step discards it.

    A missing object is kept only if a step creates it. Otherwise, it comes with the restore of a node's /etc/pve.
    """
    pairs = list(targets)
    with_content = {target.key for _, target in pairs if target.access in (Access.DISCARDS, Access.CREATES)}
    created = {target.key for _, target in pairs if target.access is Access.CREATES}
    objects: dict[str, ObjectState] = {}
    for step, target in pairs:
        if target.key not in objects and (state := state_of(cluster, step, target, content=target.key in with_content)):
            objects[target.key] = state
    objects = {key: state for key, state in objects.items() if state.identity or key in created}
    return Observation(objects, clocks_of(cluster))


def clocks_of(cluster: Cluster) -> dict[str, int]:
    """Return the Unix time on each node at the poll."""
    return {name: int(machine.clock) for name, machine in cluster.machines.items()}


def sections_to_identify(step: Step, reads: Reads, *, before_action: bool) -> Reads:
    """Return the cheapest sections that a poll of *reads* lacks to identify the targets of *step*.

    After the action, only the objects that the step creates are of interest.
    """
    if not isinstance(step, ActionStep):
        return Reads()
    targets = [target for target in step.targets if before_action or target.access is Access.CREATES]
    added: Reads = frozenset({REPLICATION_CONFIG} if any(target.job for target in targets) else ())
    if any(not target.job for target in targets) and reads.isdisjoint({GUEST_MARKS, GUEST_CONFIGS}):
        # A queued command runs on the guest's own node, and is one of many.
        added |= {GUEST_MARKS if any(command.queued for command in step.act) else GUEST_CONFIGS}
    return added


def sections_for(targets: Collection[Target]) -> Reads:
    """Return the sections that show the identity and the content of *targets*."""
    jobs = {REPLICATION_CONFIG} if any(target.job for target in targets) else set()
    return frozenset({QUORUM, GUEST_CONFIGS, *jobs} if targets else ())


def is_same(target: Target, before: ObjectState, now: ObjectState) -> bool:
    """Return whether *now*, which exists, is the object that *before* describes."""
    if target.job or target.snapshot:
        return before.identity == now.identity
    return is_same_guest(before.identity, now.identity)


def changed_parts(before: Mapping[str, str], now: Mapping[str, str]) -> list[str]:
    """Return the parts of the content *now* that are new or differ. A journal cannot show that a withheld text does."""
    return [name for name, digest in now.items() if name not in before or _differs(before[name], digest)]


def _differs(before: str, now: str) -> bool:
    if _SEPARATOR not in before:
        # Releases up to 0.6.0 stored a digest of the whole value, of which the nodes may now withhold a part.
        public, _, private = now.partition(_SEPARATOR)
        return before != public and not private
    return before not in (now, _stored(now))


def state_of(cluster: Cluster, step: Step, target: Target, *, content: bool = False) -> ObjectState | None:
    """Return the present state of a target of *step*, or None if it could not be read."""
    nodes = _nodes_for(cluster, step)
    if target.job:
        return _job_state(cluster, nodes, target)
    guest = _find_guest(cluster, nodes, target.vmid)
    if guest is None or guest.conf is None:
        return ObjectState({}) if guest is _ABSENT else None
    if target.snapshot:
        found = next((snapshot for snapshot in guest.conf.snapshots if snapshot.name == target.snapshot), None)
        return ObjectState({"snaptime": str(found.snaptime or 0)} if found else {})
    state = ObjectState(identity_of(guest.type, guest.conf))
    if Target(target.vmid, Access.CREATES) in step.targets and _is_placeholder(guest.conf, state):
        return ObjectState({})
    if not (content and guest.is_complete):
        return state
    return replace(state, content=dict(_guest_content(guest.conf)), running=runs_on_any_node(cluster, target.vmid))


@if_polled()
def runs_on_any_node(cluster: Cluster, vmid: int) -> bool:
    """Return whether any node is known to run the guest."""
    return vmid in cluster.running_vmids


def lock_of(cluster: Cluster, step: Step, vmid: int) -> str:
    """Return the lock of a guest that *step* acts on; empty if it has none, or if that is unknown."""
    guest = _find_guest(cluster, _nodes_for(cluster, step), vmid)
    return (guest.conf.get("lock") or "") if guest and guest.conf else ""


def owner_of(cluster: Cluster, vmid: int) -> ClusterNode | None:
    """Return the guest's node if it has responded."""
    return cluster.responding_node(cluster.reported_owner(vmid))


@dataclass(frozen=True, slots=True)
class _Guest:
    type: str
    conf: GuestConf | None
    is_complete: bool = False


_ABSENT = _Guest("", None)


def _is_placeholder(conf: GuestConf, state: ObjectState) -> bool:
    """Return whether this is the configuration that an interrupted restore leaves, which is not a guest yet."""
    return conf.get("lock") == "create" or state.identity.keys().isdisjoint({"name", "uuid", "macs"})


def _nodes_for(cluster: Cluster, step: Step) -> list[ClusterNode]:
    """Return the nodes in the order in which their copies of /etc/pve count: first those on which *step* acts."""
    acting = {command.node for command in commands_of(step)}
    return sorted(cluster.responding_nodes, key=lambda node: (node.name not in acting, not node.is_known_quorate))


@cached_per_facts
@if_polled()
def _guests_by_node(cluster: Cluster) -> Mapping[str, Mapping[int, _Guest]]:
    """Return the guests that each node has read. A node whose read has failed is missing."""
    found = {}
    for node in cluster.responding_nodes:
        configs, marks = node.get(GUEST_CONFIGS), node.get(GUEST_MARKS)
        if configs and configs.files.or_none:
            found[node.name] = {file.vmid: _Guest(file.type, file.conf, True) for file in configs.files.value.files}
        elif marks and marks.guests.is_read:
            found[node.name] = {guest.vmid: _Guest(guest.type, guest.conf) for guest in marks.guests.value}
    return found


def _find_guest(cluster: Cluster, nodes: Collection[ClusterNode], vmid: int) -> _Guest | None:
    by_node = _guests_by_node(cluster)
    for node in nodes:
        if guest := by_node.get(node.name, {}).get(vmid):
            return guest
    first = next(iter(nodes), None)
    if first is None or first.name not in by_node:
        return None
    # GUEST_MARKS has no guests of unresponsive nodes, on which a step cannot act anyway.
    is_listed = vmid in guest_list_of(cluster, first.name).or_else({})
    return None if GUEST_CONFIGS in first.sections and is_listed else _ABSENT


def _guest_content(conf: GuestConf) -> Iterator[tuple[str, str]]:
    for key, value in conf.options:
        if not key.startswith(_CHANGED_BY_RUNS):
            yield key, _digest(check_guest_line(f"{key}: {value}").marked.removeprefix(f"{key}: "))
    yield from ((f"snapshot {snapshot.name}", str(snapshot.snaptime or 0)) for snapshot in conf.snapshots)


def _job_state(cluster: Cluster, nodes: Iterable[ClusterNode], target: Target) -> ObjectState | None:
    """Identify a job by the node that it writes to. The scheduler reverses a job whose guest has moved there."""
    for node in nodes:
        if file := node.replication_jobs.or_none:
            job = next((job for job in file.jobs if job.id == target.job), None)
            if job is None:
                return ObjectState({})
            place = guest_list_of(cluster, node.name).or_else({}).get(job.guest)
            is_reversed = place is not None and place.owner == cluster.names.in_inventory(job.target)
            writes_to = job.source if job.source and is_reversed else job.target
            settings = {"schedule": job.schedule, "rate": job.rate, "comment": job.comment and placeholder(job.comment)}
            return ObjectState({"target": writes_to}, {name: _digest(str(value)) for name, value in settings.items()})
    return None


def _digest(value: str) -> str:
    """Return a short digest of a value in which placeholders stand for the withheld texts."""
    return _hash(without_digits(value)) + _SEPARATOR + (_hash(value) if WITHHELD.search(value) else "")


def _stored(digest: str) -> str:
    return "".join(digest.partition(_SEPARATOR)[:2])


def _hash(value: str) -> str:
    return hashlib.sha256(value.encode(errors="replace")).hexdigest()[:8]
