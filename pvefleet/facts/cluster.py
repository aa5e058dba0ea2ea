"""Poll a cluster: run one script on all nodes in parallel, one round trip each, and parse the answers into facts."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import ceil

from pvefleet.core.errors import OutcomeUnknown, TimedOut
from pvefleet.core.inventory import SLOW_NODE_SECONDS
from pvefleet.core.node import Node, Outcome
from pvefleet.core.node_name import node_name
from pvefleet.core.remote_files import run_script
from pvefleet.facts import load, stalls
from pvefleet.facts.agent import black_box
from pvefleet.facts.base import BASE, NO_BASE, QUORUM
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts, SavedCopy
from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.guests import listing as guests
from pvefleet.facts.guests import marks as guest_marks
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.marks import GUEST_MARKS
from pvefleet.facts.host import health, machine
from pvefleet.facts.pve import fingerprint, pmxcfs
from pvefleet.facts.quorum import corosync
from pvefleet.facts.runs.detached import TASKS
from pvefleet.facts.section import ParsedSection, PollAnswers, Section
from pvefleet.facts.sources import (
    Answer,
    Answers,
    BrokenOff,
    ParseCache,
    Source,
    compose_script,
    decode_answers,
    extend_timeouts,
    script_seconds,
)

_REDUNDANT_WITH_CONFIGS = frozenset({guests.NAMES, guest_marks.NAME})
"""Sources that GUEST_CONFIGS makes redundant; see :func:`pvefleet.facts.guests.configs.own_files`."""
_MAX_START_SECONDS = 10
"""A busy node gets one extra second per unit of slowdown, up to this, to start the sources and send the answers."""


@dataclass(frozen=True, slots=True)
class FactsScript:
    """The script that reads a set of sections.

    Its timeout, *seconds*, is longer than that of any source, so a hung source does not cost the other answers.
    """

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
    text = compose_script(sources, probe, defer_if_busy=True)
    return FactsScript(sections, text, script_seconds(sources, probe), tuple(sources), probe)


def script_for_sections(*sections: Section) -> FactsScript:
    """Return the script for *sections* and BASE.

    BASE is omitted if QUORUM replaces it, or if NO_BASE applies.
    """
    light = NO_BASE in sections and {NO_BASE, GUEST_MARKS, TASKS}.issuperset(sections)
    wanted = frozenset(sections if light or QUORUM in sections else (BASE, *sections))
    # The base section comes first, so that another section can replace one of its sources with a longer version.
    ordered = sorted(
        wanted, key=lambda section: (section is not BASE, section is not QUORUM, section.is_variant, section.name)
    )
    candidates = [source for section in ordered for source in section.sources]
    if GUEST_CONFIGS in wanted:
        candidates = [source for source in candidates if source.name not in _REDUNDANT_WITH_CONFIGS]
    if {GUEST_CONFIGS, QUORUM} <= wanted:
        # Callers that request QUORUM change guests, and do not compare the nodes' copies of the configurations.
        candidates.append(guest_configs.NO_DUPLICATES_SOURCE)
    sources = list({source.name: source for source in candidates}.values())
    return facts_script(sources, sections=wanted)


@dataclass(frozen=True, slots=True)
class NodeReading:
    """One node's answers, with the local times of sending and receiving in seconds since the epoch."""

    answers: Answers
    sent: float
    received: float

    def with_answers(self, more: Mapping[str, Answer]) -> NodeReading:
        """Return the reading with *more* answers, which replace those of the same names."""
        return replace(self, answers=replace(self.answers, by_name={**self.answers.by_name, **more}))


OnBusy = Callable[[str, float], None]
"""Receives the name of a busy node, and the timeout in seconds with which it is now being read."""


def read_node(
    node: Node,
    poll_script: FactsScript,
    *,
    nonce: str,
    clock: Callable[[], float],
    slow_node_seconds: float = SLOW_NODE_SECONDS,
    on_busy: OnBusy = lambda _name, _seconds: None,
) -> NodeReading:
    """Run the facts script on *node*. *nonce* frames the answers; it must be random so that no file contains it.

    A busy node reports only its load, and then gets the same sources with longer timeouts. So does a node that became
    busy while a source timed out. A single script could not do this: it would need the longest timeout on every node,
    including a node that has just frozen.
    """
    first = _run(node, poll_script.script, poll_script.seconds, nonce, clock)
    samples = first.answers.load_samples
    sample = load.highest(samples)
    slowdown = ceil(sample.slowdown) if sample and sample.is_busy else 1
    deferred = first.answers.by_name.keys() == {load.NAME}
    if not deferred and (slowdown == 1 or not any(answer.timed_out for answer in first.answers.by_name.values())):
        return first
    sources, probe = extend_timeouts(
        poll_script.sources, poll_script.probe, slowdown=slowdown, max_seconds=slow_node_seconds
    )
    seconds = script_seconds(sources, probe) + min(slowdown - 1, _MAX_START_SECONDS)
    if slowdown > 1:
        on_busy(node.name, seconds)
    try:
        second = _run(node, compose_script(sources, probe, slowdown=slowdown), seconds, nonce, clock)
    except TimedOut:
        if sample is None or not sample.is_overloaded:
            raise
        unanswered = {source.name: Answer(None, b"", b"") for source in (probe, *sources)}
        return first.with_answers({**unanswered, **first.answers.by_name})
    return second.with_answers({load.NAME: Answer(0, samples + second.answers.load_samples, b"")})


def _run(node: Node, text: str, seconds: float, nonce: str, clock: Callable[[], float]) -> NodeReading:
    sent = clock()
    result = run_script(node, text, nonce, timeout=seconds)
    received = clock()
    try:
        return NodeReading(decode_answers(result.stdout, nonce), sent, received)
    except BrokenOff as broken:
        error_lines = result.error_text.strip().splitlines()
        reason = error_lines[-1] if error_lines else f"the script exited with status {result.exit}"
        raise OutcomeUnknown(node.name, f"{node.name}: {broken} ({reason})") from broken


@dataclass(frozen=True, slots=True)
class RawFacts:
    """The unparsed result of one poll, as a recording stores it.

    Fields shared with :class:`ClusterFacts` have the same meaning. *nodes* holds each node's name in hosts.toml and its
    name in the cluster; *outcomes* is in the same order.
    """

    cluster: str
    taken_at: str
    clock_limit: float
    here: str
    sections: frozenset[Section]
    nodes: tuple[tuple[str, str], ...]
    outcomes: tuple[Outcome[NodeReading], ...]
    not_recorded: tuple[str, ...] = ()
    advice_sections: frozenset[Section] | None = None
    """Those of *sections* that were read only for advice; None if the poll was not made for a report."""
    is_config_only: bool = False
    saved_copy: SavedCopy = field(default_factory=SavedCopy)

    def with_answers(self, node: str, more: Mapping[str, Answer]) -> RawFacts:
        """Return the poll with *more* answers of *node*. It is unchanged if that node has not answered before."""
        outcomes = tuple(
            replace(outcome, value=outcome.value.with_answers(more))
            if outcome.node == node and outcome.value
            else outcome
            for outcome in self.outcomes
        )
        return replace(self, outcomes=outcomes)


def assemble(raw_facts: RawFacts) -> ClusterFacts:
    """Parse the answers of a poll into facts. A source without a value gets a problem that says why."""
    alike = ParseCache()
    nodes = tuple(
        _node_facts(name, pve_name, raw_facts, outcome, alike)
        for (name, pve_name), outcome in zip(raw_facts.nodes, raw_facts.outcomes, strict=True)
    )
    return ClusterFacts(
        raw_facts.cluster,
        raw_facts.taken_at,
        tuple(_with_actual_name(node, nodes) for node in nodes),
        raw_facts.clock_limit,
        raw_facts.here,
        not_recorded=raw_facts.not_recorded,
        is_config_only=raw_facts.is_config_only,
        saved_copy=raw_facts.saved_copy,
    )


def _with_actual_name(node: NodeFacts, nodes: Sequence[NodeFacts]) -> NodeFacts:
    """Return *node* under its name in the nodelist, if hosts.toml gives it a name that no nodelist has.

    The wrong name is then one finding, which blocks every change, instead of a missing and a surplus node.
    """
    actual = node_name(node.machine.value.hostname) if node.machine.or_none else node.pve_name
    if any(other.pve_name == actual for other in nodes):
        return node
    files = (seen.or_none for other in nodes for seen in (other.conf_cluster_file, other.conf_running_file))
    members = {entry.name for file in files if file for entry in file.conf.nodes}
    if actual not in members or node.pve_name in members:
        return node
    return replace(node, pve_name=actual, misnamed_as=node.pve_name)


def _node_facts(
    name: str, pve_name: str, raw_facts: RawFacts, outcome: Outcome[NodeReading], alike: ParseCache
) -> NodeFacts:
    reading, error = outcome.value, outcome.error
    if reading is None:
        error = error or TimedOut(name, f"reading {name} timed out", seconds=outcome.seconds)
    else:
        error = machine.error_unless_root(reading.answers, name)
    if reading is None or error:
        # Every observation then carries the node's error as its problem.
        reading = NodeReading(Answers({}, 0.0, 0.0, missing=str(error)), 0.0, 0.0)
    sections = raw_facts.sections.difference(raw_facts.advice_sections or ())
    answers = PollAnswers.from_answers(reading.answers, raw_facts.sections, alike)
    parsed = [] if error else [section for section in sorted(raw_facts.sections) if isinstance(section, ParsedSection)]
    for_advice: dict[Section, object] = {
        section: section.parse(answers) for section in parsed if section not in sections
    }
    has_agent_source = "agent" in answers.by_name and black_box.BLACK_BOX not in for_advice
    return NodeFacts(
        name=name,
        pve_name=pve_name,
        via=outcome.via,
        error=error,
        seconds=outcome.seconds,
        machine=machine.parse_machine(answers, sent=reading.sent, received=reading.received),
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
        agent=black_box.parse_agent(answers) if has_agent_source else None,
        agent_lookup=answers.read("agent", black_box.FOLDER, str) if has_agent_source else None,
        host_key_known=health.host_key_known(answers),
        load=load.highest(answers.load_samples),
        stalls=stalls.parse_stalls(answers.load_samples),
        sections=sections,
        values={section.name: section.parse(answers) for section in parsed if section in sections},
        for_advice=None if raw_facts.advice_sections is None else for_advice,
    )
