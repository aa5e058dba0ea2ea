"""``node.why``: read the journals of a node and its peers, its pstore and its BMC, and report how its boots ended."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TypeVar

from pvefleet.cli.evidence.bmc import bmc_of
from pvefleet.cli.fleet import Fleet
from pvefleet.core.bmc import BmcLog, Power, message_with_hint
from pvefleet.core.errors import PvefleetError, UsageError
from pvefleet.core.formatting import count, duration
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.cluster import facts_script
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.sources import Answers, Source
from pvefleet.features.diagnosis.reboot_cause import guests, recording, shutdown, sources
from pvefleet.features.diagnosis.reboot_cause.bmc_events import interpret
from pvefleet.features.diagnosis.reboot_cause.outage import (
    MAX_BMC_CLOCK_ERROR,
    Outage,
    ended_boots,
    find_departure,
    find_early_departure,
    last_joined,
    was_down_too,
)
from pvefleet.features.diagnosis.reboot_cause.recording import BmcAnswer, Inquiry
from pvefleet.features.diagnosis.reboot_cause.report import Event, NodeState, Origin, RebootCauseReport
from pvefleet.features.diagnosis.reboot_cause.summary import Investigation, build_report, node_state
from pvefleet.features.diagnosis.reboot_cause.verdict import Recorders
from pvefleet.features.guest_power import was_running
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests import outages as guest_outages
from pvefleet.model.node import ClusterNode

T = TypeVar("T")

_MAX_BOOTS = 20
_MIN_SHIFT = 0.5
"""As in ``cluster.logs``, a clock offset within the measurement error is not corrected."""
_PEER_SECONDS = 300
"""How long before and after the end of a boot the peers' journals are read. HA recovers guests within this time."""


def node_why(fleet: Fleet, *, last: str, boot: str) -> RebootCauseReport:
    """Return the report for the single target, with *last* boots and the timeline of boot number *boot*."""
    selected = _boot_number("--boot", boot)
    limit = max(selected, _boot_number("--last", last))
    recorded = recording.load_inquiry(fleet.replay) if fleet.replay else None
    cluster = fleet.facts(*was_running.SECTIONS, *guest_outages.READS, BLACK_BOX)
    name = recorded.node if recorded else fleet.targets[0].name
    node = cluster.node(name)
    inquiry = recorded or _inquire(fleet, node, limit)
    investigation = _Investigator(fleet, cluster, node, inquiry).investigate(min(limit, inquiry.boots))
    if selected > max(1, len(investigation.outages)):
        known = count(len(investigation.outages), "earlier boot")
        raise UsageError(f"--boot {selected}: only {known} of {node.name} can be read", hint="omit --boot to list them")
    return build_report(cluster, node, investigation, selected=selected)


def _boot_number(option: str, text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) <= _MAX_BOOTS:
        raise UsageError(f"{option} must be a number from 1 to {_MAX_BOOTS}, not {text!r}")
    return int(text)


def _inquire(fleet: Fleet, node: ClusterNode, boots: int) -> Inquiry:
    """Read the BMC in hosts.toml, if there is one, and then the local clock."""
    answer, power = None, Power.UNKNOWN
    if bmc := bmc_of(fleet, fleet.targets[0]):
        try:
            power = power if node.responded else bmc.status().power
            answer = BmcAnswer(power, bmc.event_log())
        except PvefleetError as error:
            answer = BmcAnswer(power, None, message_with_hint(error))
    inquiry = Inquiry(node.name, boots, answer, fleet.environment.clock())
    if isinstance(fleet.record, Path):
        recording.save_inquiry(fleet.record, inquiry)
    return inquiry


class _Investigator:
    """Reads in up to three rounds: when the boots ended, what was logged at those times, and the open sessions."""

    def __init__(self, fleet: Fleet, cluster: Cluster, node: ClusterNode, inquiry: Inquiry) -> None:
        self._fleet, self._facts, self._node, self._inquiry = fleet, cluster, node, inquiry
        self._peers = [peer.name for peer in cluster.responding_nodes if peer is not node]
        self._answers: dict[str, Answers] = {}
        self._unread: dict[str, None] = {}
        self._notes: list[str] = []
        self._shifts = dict.fromkeys((member.name for member in cluster.nodes), 0.0)
        for name, machine in cluster.machines.items():
            if abs(machine.clock_offset) > _MIN_SHIFT + machine.clock_uncertainty:
                self._shifts[name] = machine.clock_offset
                self._notes.append(_clock_note(name, machine.clock_offset))

    def investigate(self, limit: int) -> Investigation:
        node, bmc = self._node, self._inquiry.bmc
        own = [sources.BOOTS, sources.PSTORE, *([] if bmc else [sources.LOCAL_BMC])]
        of_peers = [sources.BOOTS, sources.MEMBERSHIPS, sources.OPERATIONS]
        self._read("boots", own, lambda _peer: of_peers if node.responded else [*of_peers, sources.CLUSTER_LOG])
        pstore = self._parse(node.name, sources.PSTORE, "pstore", partial(sources.parse_pstore, node=node.name))
        power = bmc.power if bmc else Power.UNKNOWN
        bmc_log, bmc_shift = self._remote_bmc(bmc) if bmc else self._local_bmc()
        bmc_records = [
            interpret(event, node=node.name, shift=bmc_shift)
            for event in sorted(bmc_log.events if bmc_log else (), key=lambda event: event.at)
        ]
        outages: list[Outage] = []
        for outage in self._with_journals(self._with_peer_view(self._find_outages(limit))):
            records = (replace(event, when=event.when - outage.shift) for event in (pstore.events if pstore else ()))
            # The BMC's entries from the first minute of a boot may be late reports, but must not reach into the next
            # outage.
            until = min(outage.until + 60, max(outage.until, outages[-1].since - 60)) if outages else outage.until + 60
            outages.append(
                replace(
                    outage,
                    pstore=tuple(event for event in records if _is_crash_of(outage, event)),
                    bmc=tuple(entry for entry in bmc_records if _earliest_cause(outage) <= entry.event.when <= until),
                    is_bmc_clock_known=bmc_log is not None and bmc_log.clock is not None,
                    power=power,
                )
            )
        recorders = Recorders(
            bmc=bmc is not None or bmc_log is not None,
            pstore=bool(pstore.backend) if pstore else None,
            black_box=_has_black_box(self._facts),
        )
        outages = self._with_requests(outages)
        return Investigation(tuple(outages), recorders, power, tuple(self._unread), tuple(self._notes))

    def _find_outages(self, limit: int) -> list[Outage]:
        node, machine = self._node, self._node.machine.or_none
        names = {peer.nodeid: peer.name for peer in self._facts.membership.peers}
        outage = Outage(1, node.name, node.pve_name, self._inquiry.now, names=names)
        if not node.responded:
            is_down = node_state(self._facts, node)[0] is NodeState.DOWN or not self._peers
            return [outage] if is_down else []
        boots = self._parse(node.name, sources.BOOTS, "the list of boots", sources.parse_boots)
        if boots is None or machine is None:
            return []
        shift = self._shifts[node.name]
        booted = machine.clock - machine.uptime - shift
        if not boots or boots[-1].id != machine.boot_id.replace("-", ""):
            # journald cannot write, or has stored the current boot out of order.
            current = sources.Boot(machine.boot_id.replace("-", ""), booted + shift, machine.clock)
            boots = (*(boot for boot in boots if boot.id != current.id), current)
        ended = enumerate(islice(ended_boots(boots, shift=shift, booted=booted), limit), 1)
        return [
            replace(outage, number=number, boot=boot, next_boot=following, shift=boot_shift, back_at=back_at)
            for number, (boot, following, boot_shift, back_at) in ended
        ] or [replace(outage, next_boot=boots[-1], shift=shift, back_at=booted)]

    def _with_peer_view(self, outages: Sequence[Outage]) -> list[Outage]:
        node, member = self._node, self._facts.membership.by_name(self._node.name)
        nodeid = member.nodeid if member else 0
        logs = [self._journal(peer, sources.MEMBERSHIPS) or () for peer in self._peers]
        boots = {
            peer: self._parse(peer, sources.BOOTS, "the list of boots", sources.parse_boots) for peer in self._peers
        }
        operations = [event for peer in self._peers for event in self._journal(peer, sources.OPERATIONS) or ()]
        for peer in self._peers if not node.responded else ():
            parser = partial(sources.parse_cluster_log, node=peer, pve_name=node.pve_name)
            operations += self._parse(peer, sources.CLUSTER_LOG, "the cluster log", parser) or ()
        operations.sort(key=lambda event: event.when)
        records = guests.black_box_events(self._facts, node)
        completed = []
        for bare in outages:
            seen = [event for event in records if bare.started <= event.when < bare.until]
            outage = replace(
                bare,
                departure=find_departure(logs, nodeid, bare),
                joined=last_joined(logs, nodeid, before=bare.until),
                early_departure=find_early_departure(logs, nodeid, bare),
                black_box=tuple(seen[-1:]),
                operations=tuple(operations),
            )
            is_dated = outage.ended is not None or outage.last_seen is not None
            down = (peer for peer in self._peers if was_down_too(boots[peer] or (), outage, shift=self._shifts[peer]))
            completed.append(replace(outage, peers_down=tuple(down) if is_dated else ()))
        return completed

    def _with_journals(self, outages: Sequence[Outage]) -> list[Outage]:
        name = self._node.name
        ends = {
            outage.number: sources.boot_end_source(outage.number, outage.boot.id, outage.boot.last_entry)
            for outage in outages
            if outage.boot
        }
        resets = {
            outage.number: sources.reset_reason_source(outage.number, outage.next_boot.id, outage.next_boot.first_entry)
            for outage in outages
            if outage.next_boot
        }

        def of_peer(peer: str) -> dict[int, Source]:
            shift = self._shifts[peer]
            return {
                outage.number: sources.peer_source(
                    outage.number,
                    max(outage.ended - _PEER_SECONDS, outage.started) + shift,
                    min(outage.ended + _PEER_SECONDS, outage.until + 30) + shift,
                )
                for outage in outages
                if outage.ended is not None
            }

        self._read("journals", [*ends.values(), *resets.values()], lambda peer: list(of_peer(peer).values()))
        return [
            replace(
                outage,
                journal=self._journal(name, ends.get(outage.number), outage.shift) or None,
                reset_reasons=self._journal(name, resets.get(outage.number)) or (),
                peers=tuple(
                    event
                    for peer in self._peers
                    for event in self._journal(peer, of_peer(peer).get(outage.number)) or ()
                ),
            )
            for outage in outages
        ]

    def _with_requests(self, outages: Sequence[Outage]) -> list[Outage]:
        if not any(map(shutdown.shutdown_start, outages)):
            return list(outages)
        name = self._node.name
        logins = {
            outage.number: sources.logins_source(outage.number, outage.boot.id, sessions)
            for outage in outages
            if outage.boot and (sessions := shutdown.open_sessions(outage))
        }
        self._read("requests", [sources.API_REQUESTS, *logins.values()], lambda _peer: [])
        completed = []
        for outage in outages:
            parser = partial(sources.parse_api_requests, node=name, shift=outage.shift)
            api = self._parse(name, sources.API_REQUESTS, "the access log of pveproxy", parser) or ()
            sessions_opened = self._journal(name, logins.get(outage.number), outage.shift) or ()
            completed.append(replace(outage, requests=(*api, *sessions_opened)))
        return completed

    def _remote_bmc(self, answer: BmcAnswer) -> tuple[BmcLog | None, float]:
        """Return the BMC's log, and the BMC's clock minus the local clock."""
        if answer.error:
            self._unread[answer.error] = None
            return None, 0.0
        if answer.log is None:
            self._notes.append(f"the BMC of {self._node.name} provides no event log")
            return None, 0.0
        if not answer.log.is_complete:
            self._unread[f"the newest events in the BMC of {self._node.name}: its log is too long"] = None
        return answer.log, self._bmc_shift(answer.log, self._inquiry.now)

    def _local_bmc(self) -> tuple[BmcLog | None, float]:
        name = self._node.name
        answer = self._parse(name, sources.LOCAL_BMC, "the BMC's event log", sources.parse_local_bmc, optional=True)
        if answer is None:
            return None, 0.0
        log, node_time = answer
        return log, self._bmc_shift(log, node_time - self._shifts[name])

    def _bmc_shift(self, log: BmcLog, now: float) -> float:
        if log.clock is None:
            self._notes.append("the BMC does not report its clock, so the times of its events may be wrong")
            return 0.0
        if abs(log.clock - now) < MAX_BMC_CLOCK_ERROR:
            return 0.0
        self._notes.append(_clock_note("the BMC", log.clock - now))
        return log.clock - now

    def _read(self, round_name: str, own: Sequence[Source], of_peer: Callable[[str], Sequence[Source]]) -> None:
        """Run one round on the node and its peers in parallel. Its answers replace those of the round before."""
        fleet = self._fleet
        queries = {peer: of_peer(peer) for peer in self._peers} | {self._node.name: own if self._node.responded else []}
        wanted = {member: queries[member] for member in queries if queries[member]}
        self._answers = {}
        if not wanted:
            return
        if fleet.replay:
            outcomes = recording.load_round(fleet.replay, round_name)
        else:
            outcomes = fleet.read_each({name: facts_script(queries) for name, queries in wanted.items()}, fleet.nodes)
        if isinstance(fleet.record, Path) and not fleet.replay:
            recording.save_round(fleet.record, round_name, self._facts, outcomes)
        by_node = {outcome.node: outcome for outcome in outcomes}
        for member in (node.name for node in self._facts.nodes if node.name in wanted):
            if (outcome := by_node.get(member)) is None:
                self._unread[f"the journal of {member}: not included in this recording"] = None
            elif outcome.value is None:
                self._unread[f"the journal of {member}: {outcome.error or 'timed out'}"] = None
            else:
                self._answers[member] = outcome.value.answers

    def _parse(
        self, node: str, source: Source, title: str, parser: Callable[[str], T], *, optional: bool = False
    ) -> T | None:
        """Return a parsed answer of the last round, or note why there is none."""
        if node not in self._answers:
            return None
        seen = self._answers[node].read(source.name, title, parser)
        if seen.problem and not (optional and seen.kind is ProblemKind.ABSENT):
            reason = "timed out" if seen.kind is ProblemKind.TIMED_OUT else seen.problem.message
            self._unread[f"{title} on {node}: {reason}"] = None
        return seen.or_none

    def _journal(self, node: str, source: Source | None, shift: float | None = None) -> tuple[Event, ...] | None:
        origin = Origin.JOURNAL if node == self._node.name else Origin.PEER
        shift = self._shifts[node] if shift is None else shift
        parser = partial(sources.parse_journal, node=node, origin=origin, shift=shift)
        return self._parse(node, source, "the journal", parser) if source else None


def _has_black_box(cluster: Cluster) -> bool | None:
    if any(node.agent for node in cluster.nodes):
        return True
    return False if any(node.agent_lookup and not node.agent_lookup.problem for node in cluster.nodes) else None


def _earliest_cause(outage: Outage) -> float:
    """Return the time from which a BMC event can be about this outage, and not about the one before."""
    return max(outage.since - 60, outage.started)


def _is_crash_of(outage: Outage, record: Event) -> bool:
    return max((outage.last_entry or outage.since) - 60, outage.started) <= record.when <= outage.until


def _clock_note(owner: str, offset: float) -> str:
    direction = "ahead" if offset > 0 else "behind"
    return f"the clock of {owner} is {duration(abs(offset))} {direction}; its times are corrected"
