"""The facts of a whole cluster: one script per node, one round trip each, all nodes side by side."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import ceil

from pvefleet.core.errors import OutcomeUnknown, TimedOut
from pvefleet.core.inventory import SLOW_NODE_SECONDS, NodeEntry
from pvefleet.core.node import Node, Outcome
from pvefleet.core.remote_files import script
from pvefleet.facts import (
    acme,
    backups,
    black_box,
    ceph,
    certificates,
    corosync,
    database,
    departure,
    detached,
    fallback,
    fingerprint,
    guest_configs,
    guest_marks,
    guest_tasks,
    guests,
    ha,
    health,
    held_run,
    load,
    machine,
    mentions,
    next_boot,
    packages,
    pmxcfs,
    preflight,
    replication,
    room,
    volumes,
    zfs,
)
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.section import Section
from pvefleet.facts.sources import (
    Alike,
    Answer,
    Answers,
    BrokenOff,
    Source,
    compose,
    decode,
    extend_timeouts,
    script_seconds,
)

SOURCES: Mapping[Section, tuple[Source, ...]] = {
    Section.BASE: (*machine.SOURCES, *fingerprint.SOURCES, *corosync.SOURCES, *pmxcfs.SOURCES, pmxcfs.FOLDERS),
    Section.QUORUM: (*machine.SOURCES, *fingerprint.SOURCES, *corosync.QUORUM_SOURCES, *pmxcfs.SOURCES),
    Section.SETTINGS: corosync.SETTINGS_SOURCES,
    Section.REACH: corosync.REACH_SOURCES,
    Section.COROSYNC: corosync.PROCESS_SOURCES,
    Section.COROSYNC_START: corosync.START_SOURCES,
    Section.FALLBACK: fallback.SOURCES,
    Section.TASKS: detached.SOURCES,
    Section.RUNS: held_run.SOURCES,
    Section.BLACK_BOX: black_box.SOURCES,
    Section.GUESTS: guests.SOURCES,
    Section.HOST_KEY: (health.HOST_KEY,),
    Section.HEALTH: health.SOURCES,
    Section.CERTIFICATES: certificates.SOURCES,
    Section.ACME: acme.SOURCES,
    Section.GUEST_CONFIGS: guest_configs.SOURCES,
    Section.GUEST_MARKS: guest_marks.SOURCES,
    Section.GUEST_TASKS: guest_tasks.SOURCES,
    Section.HA: ha.SOURCES,
    Section.HA_HISTORY: ha.HISTORY_SOURCES,
    Section.REPLICATION_CONFIG: replication.CONFIG_SOURCES,
    Section.REPLICATION: replication.SOURCES,
    Section.ZFS: zfs.SOURCES,
    Section.VOLUMES: volumes.SOURCES,
    Section.BACKUPS: backups.SOURCES,
    Section.ROOM: room.SOURCES,
    Section.STORAGES: room.STORAGE_SOURCES,
    Section.MACHINE_STATES: guests.STATE_SOURCES,
    Section.SNAPSHOT_SIZES: zfs.SIZE_SOURCES,
    Section.PREFLIGHT: preflight.SOURCES,
    Section.MENTIONS: mentions.SOURCES,
    Section.CEPH: ceph.SOURCES,
    Section.CEPH_STOP: ceph.STOP_SOURCES,
    Section.DATABASE: database.SOURCES,
    Section.NEXT_BOOT: next_boot.SOURCES,
    Section.PACKAGES: packages.SOURCES,
    Section.UPGRADE: packages.UPGRADE_SOURCES,
    Section.EVIDENCE: (*departure.SOURCES, *corosync.REACH_SOURCES),
    Section.QNETD: (),
}
"""What each section reads. A section that was not asked for leaves its part of the facts None."""


_READ_ANYWAY = frozenset({guests.NAMES, guest_marks.NAME})
"""What GUEST_CONFIGS tells as well: see :func:`pvefleet.facts.guest_configs.own`."""
_ROOM = frozenset({Section.ROOM, Section.STORAGES})
_REPLICATION = frozenset({Section.REPLICATION_CONFIG, Section.REPLICATION})
_MAX_START_SECONDS = 10
"""A busy node gets one extra second per unit of slowdown, up to this, to start the sources and send the answers."""


@dataclass(frozen=True, slots=True)
class FactsScript:
    """The one script that reads some sections. Its limit is longer than any source's: a stuck one costs only itself."""

    sections: frozenset[Section]
    script: str
    seconds: float
    sources: tuple[Source, ...]
    probe: Source

    def max_seconds(self, slow_node_seconds: float) -> float:
        """Return the longest time that :func:`read_node` can take, with its second round trip to a busy node."""
        return 2 * self.seconds + slow_node_seconds + _MAX_START_SECONDS


def facts_script(
    sources: Sequence[Source], probe: Source = pmxcfs.PROBE, sections: frozenset[Section] = frozenset()
) -> FactsScript:
    """Return the script for :func:`read_node` that runs *sources* with the timeouts of an idle node."""
    text = compose(sources, probe, defer_if_busy=True)
    return FactsScript(sections, text, script_seconds(sources, probe), tuple(sources), probe)


def question(*sections: Section) -> FactsScript:
    """Return the question for *sections* and, unless they do without or have QUORUM in its place, BASE."""
    light = Section.GUEST_MARKS in sections and {Section.GUEST_MARKS, Section.TASKS}.issuperset(sections)
    wanted = frozenset(sections if light or Section.QUORUM in sections else (Section.BASE, *sections))
    # Sections may share a source; a later one may have it read more.
    every = [source for section in Section if section in wanted for source in SOURCES[section]]
    if Section.GUEST_CONFIGS in wanted:
        every = [source for source in every if source.name not in _READ_ANYWAY]
    if {Section.GUEST_CONFIGS, Section.QUORUM} <= wanted:
        # Who needs no more than quorum changes guests, and does not compare what each node has of the others.
        every.append(guest_configs.ONCE)
    sources = list({source.name: source for source in every}.values())
    return facts_script(sources, sections=wanted)


@dataclass(frozen=True, slots=True)
class NodeReading:
    """One node's answers, with our own clock around them in seconds since the epoch."""

    answers: Answers
    sent: float
    received: float


FanOut = Callable[[Callable[[Node], NodeReading]], Sequence[Outcome[NodeReading]]]
"""Does some work on many nodes side by side, and returns the outcomes in the order of the nodes."""


OnBusy = Callable[[str, float], None]
"""Receives the name of a busy node, and the timeout in seconds with which it is now being read."""


def read_node(
    node: Node,
    asked: FactsScript,
    *,
    nonce: str,
    clock: Callable[[], float],
    slow_node_seconds: float = SLOW_NODE_SECONDS,
    on_busy: OnBusy = lambda _name, _seconds: None,
) -> NodeReading:
    """Run the facts script on *node*. The *nonce* frames the answers: random text, which no file holds by chance.

    A busy node reports only its load, and then gets the same sources with longer timeouts. So does a node that became
    busy while a source timed out. A single script could not do this: it would need the longest timeout on every node,
    including one that has just frozen.
    """
    first = _run(node, asked.script, asked.seconds, nonce, clock)
    samples = first.answers.load_samples
    sample = load.highest(samples)
    slowdown = ceil(sample.slowdown) if sample and sample.is_busy else 1
    deferred = first.answers.by_name.keys() == {load.NAME}
    if not deferred and (slowdown == 1 or not any(answer.timed_out for answer in first.answers.by_name.values())):
        return first
    sources, probe = extend_timeouts(asked.sources, asked.probe, slowdown=slowdown, max_seconds=slow_node_seconds)
    seconds = script_seconds(sources, probe) + min(slowdown - 1, _MAX_START_SECONDS)
    if slowdown > 1:
        on_busy(node.name, seconds)
    try:
        second = _run(node, compose(sources, probe, slowdown=slowdown), seconds, nonce, clock)
    except TimedOut:
        if sample is None or not sample.is_overloaded:
            raise
        unanswered = {source.name: Answer(None, b"", b"") for source in (probe, *sources)}
        return _with_answers(first, {**unanswered, **first.answers.by_name})
    return _with_answers(second, {load.NAME: Answer(0, samples + second.answers.load_samples, b"")})


def _with_answers(reading: NodeReading, answers: Mapping[str, Answer]) -> NodeReading:
    return replace(reading, answers=replace(reading.answers, by_name={**reading.answers.by_name, **answers}))


def _run(node: Node, text: str, seconds: float, nonce: str, clock: Callable[[], float]) -> NodeReading:
    sent = clock()
    result = script(node, text, nonce, timeout=seconds)
    received = clock()
    try:
        return NodeReading(decode(result.stdout, nonce), sent, received)
    except BrokenOff as broken:
        said = result.error_text.strip().splitlines()
        why = said[-1] if said else f"the script exited with status {result.exit}"
        raise OutcomeUnknown(node.name, f"{node.name}: {broken} ({why})") from broken


@dataclass(frozen=True, slots=True)
class RawFacts:
    """Everything that one look at a cluster brought home, undigested: what a recording keeps.

    Fields that :class:`ClusterFacts` has, too, mean the same there. *nodes* has each one's names, in hosts.toml and in
    the cluster; *outcomes* is in their order.
    """

    cluster: str
    taken_at: str
    clock_limit: float
    here: str
    sections: frozenset[Section]
    nodes: tuple[tuple[str, str], ...]
    outcomes: tuple[Outcome[NodeReading], ...]
    not_recorded: tuple[str, ...] = ()


def look_at(
    entries: Sequence[NodeEntry],
    asked: FactsScript,
    fan_out: FanOut,
    *,
    cluster: str,
    taken_at: str,
    nonce: str,
    clock: Callable[[], float],
    clock_limit: float,
    here: str = "",
    slow_node_seconds: float = SLOW_NODE_SECONDS,
    on_busy: OnBusy = lambda _name, _seconds: None,
) -> RawFacts:
    """Read every node and return what they said, errors included; *entries* are in the order of the fan-out's nodes."""
    outcomes = fan_out(
        partial(read_node, asked=asked, nonce=nonce, clock=clock, slow_node_seconds=slow_node_seconds, on_busy=on_busy)
    )
    names = tuple((entry.name, entry.pve_name) for entry in entries)
    return RawFacts(cluster, taken_at, clock_limit, here, asked.sections, names, tuple(outcomes))


def assemble(look: RawFacts) -> ClusterFacts:
    """Return the facts that a look amounts to: every answer parsed, every problem named."""
    alike = Alike()
    nodes = tuple(
        _facts(name, pve_name, look.sections, outcome, alike)
        for (name, pve_name), outcome in zip(look.nodes, look.outcomes, strict=True)
    )
    return ClusterFacts(look.cluster, look.taken_at, nodes, look.clock_limit, look.here, not_recorded=look.not_recorded)


def _facts(
    name: str, pve_name: str, sections: frozenset[Section], outcome: Outcome[NodeReading], alike: Alike
) -> NodeFacts:
    reading, error = outcome.value, outcome.error
    if reading is None:
        error = error or TimedOut(name, f"reading {name} timed out", seconds=outcome.seconds)
    else:
        error = machine.not_root(reading.answers, name)
    if reading is None or error:
        # What is never None says why it was not read.
        reading, sections = NodeReading(Answers({}, 0.0, 0.0, missing=str(error)), 0.0, 0.0), frozenset()
    answers = reading.answers
    return NodeFacts(
        name=name,
        pve_name=pve_name,
        via=outcome.via,
        error=error,
        seconds=outcome.seconds,
        machine=machine.machine(answers, sent=reading.sent, received=reading.received),
        version=machine.version(answers),
        fingerprint=fingerprint.fingerprint(answers),
        quorum=corosync.quorum(answers),
        links=corosync.links(answers),
        reach=corosync.reach(answers),
        cmap=corosync.cmap(answers),
        qdevice=None if error else corosync.qdevice(answers),
        conf_running_file=corosync.conf_local(answers),
        conf_cluster_file=corosync.conf_cluster(answers),
        pmxcfs=pmxcfs.pmxcfs(answers),
        members=pmxcfs.members(answers),
        guests_owned=pmxcfs.guests_owned(answers, alike),
        folders=pmxcfs.folders(answers),
        guests_here=guests.guests_here(answers) if Section.GUESTS in sections else None,
        guest_processes=guests.processes(answers) if Section.GUESTS in sections else None,
        corosync=corosync.process(answers) if Section.COROSYNC in sections else None,
        corosync_start=corosync.next_start(answers) if Section.COROSYNC_START in sections else None,
        fallback=fallback.fallback(answers) if Section.FALLBACK in sections else None,
        detached=detached.detached(answers) if Section.TASKS in sections else None,
        held_run=held_run.held_run(answers) if Section.RUNS in sections else None,
        health=health.health(answers) if Section.HEALTH in sections else None,
        certificates=certificates.certificates(answers) if Section.CERTIFICATES in sections else None,
        acme=acme.acme(answers) if Section.ACME in sections else None,
        guests=guest_configs.guest_facts(answers) if Section.GUEST_CONFIGS in sections else None,
        marks=guest_marks.guest_marks(answers) if Section.GUEST_MARKS in sections else None,
        guest_tasks=guest_tasks.guest_tasks(answers) if Section.GUEST_TASKS in sections else None,
        ha=ha.ha(answers, history=Section.HA_HISTORY in sections) if Section.HA in sections else None,
        mentions=mentions.mentions(answers) if Section.MENTIONS in sections else None,
        ceph_services=mentions.ceph_services(answers) if Section.MENTIONS in sections else None,
        ceph=ceph.ceph(answers) if Section.CEPH in sections else None,
        ceph_stop=ceph.ceph_stop(answers) if Section.CEPH_STOP in sections else None,
        replication=replication.replication(answers) if sections & _REPLICATION else None,
        zfs=zfs.zfs(answers) if Section.ZFS in sections else None,
        volumes=volumes.volumes(answers) if Section.VOLUMES in sections else None,
        backups=backups.backups(answers) if Section.BACKUPS in sections else None,
        room=room.room(answers) if sections & _ROOM else None,
        machine_states=guests.machine_states(answers) if Section.MACHINE_STATES in sections else None,
        formations=departure.formations(answers) if Section.EVIDENCE in sections else None,
        snapshot_sizes=zfs.sizes(answers) if Section.SNAPSHOT_SIZES in sections else None,
        database=database.database(answers, alike) if Section.DATABASE in sections else None,
        preflight=preflight.preflight(answers) if Section.PREFLIGHT in sections else None,
        next_boot=next_boot.next_boot(answers) if Section.NEXT_BOOT in sections else None,
        packages=packages.packages(answers) if Section.PACKAGES in sections else None,
        upgrade=packages.upgrade(answers) if Section.UPGRADE in sections else None,
        agent=black_box.agent(answers),
        agent_lookup=answers.read("agent", black_box.FOLDER, str) if "agent" in answers.by_name else None,
        last_seen=black_box.last_seen(answers) if Section.BLACK_BOX in sections else None,
        host_key_known=health.host_key_known(answers),
        load=load.highest(answers.load_samples),
    )
