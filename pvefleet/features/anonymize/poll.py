"""Anonymize a recorded poll in memory: its answers, its errors and the settings from hosts.toml."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime
from functools import cache

from pvefleet.core.errors import NodeError
from pvefleet.core.node import Outcome
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.cluster import NodeReading, RawFacts
from pvefleet.facts.replay.recording import RecordedOptions, error_frame, error_from_frame
from pvefleet.facts.replay.redaction import Redactor
from pvefleet.facts.sources import Answer, Answers
from pvefleet.features.anonymize.outputs import SourceMasker, serial_numbers
from pvefleet.features.anonymize.pseudonyms import Pseudonyms

_VMID = re.compile(r'"(\d+)": *\{')


@dataclass(frozen=True, slots=True)
class AnonymizedPoll:
    """A poll with pseudonyms. *left_out* names the sources that could not be masked on at least one node."""

    raw_facts: RawFacts
    options: RecordedOptions
    left_out: frozenset[str]


def anonymize_poll(raw_facts: RawFacts, options: RecordedOptions, pseudonyms: Pseudonyms) -> AnonymizedPoll:
    """Return the poll with *pseudonyms*. Records are built field by field, so that no new field is copied unmasked."""
    mask = pseudonyms.mask
    readings = [outcome.value for outcome in raw_facts.outcomes if outcome.value]
    for output in {answer.stdout for reading in readings for answer in reading.answers.by_name.values()}:
        for serial_number in serial_numbers(output):
            pseudonyms.add_serial_number(serial_number)
    # HA breaks ties by node name, so the nodes are numbered first and in order.
    node_names = sorted(pve_name for _, pve_name in raw_facts.nodes)
    mask(" ".join(node_names))
    resolved = (reading.answers.read("names", "getent", str.split).or_else(()) for reading in readings)
    hosts = set(node_names).union(*resolved)
    lists = (reading.answers.read("vmlist", "vmlist", _VMID.findall).or_else(()) for reading in readings)
    vmids = {vmid for listed in lists for vmid in listed}
    masker, redactor = SourceMasker(pseudonyms, hosts, datetime.fromisoformat(raw_facts.taken_at), vmids), Redactor()
    left_out: set[str] = set()

    @cache
    def mask_answer(source: str, answer: Answer) -> Answer | None:
        # A recording from an early release has not been redacted.
        output = masker.mask(source, redactor.output(source, answer.stdout), answer.stderr)
        if output is None:
            left_out.add(source)
            return None
        return Answer(answer.exit, *output, skipped=answer.skipped)

    def mask_reading(reading: NodeReading) -> NodeReading:
        old = reading.answers
        by_name = {source: masked for source, answer in old.by_name.items() if (masked := mask_answer(source, answer))}
        return NodeReading(Answers(by_name, old.began, old.ended), reading.sent, reading.received)

    masked_facts = RawFacts(
        cluster=mask(raw_facts.cluster),
        taken_at=raw_facts.taken_at,
        clock_limit=raw_facts.clock_limit,
        here=mask(raw_facts.here),
        sections=raw_facts.sections,
        advice_sections=raw_facts.advice_sections,
        nodes=tuple((mask(name), mask(pve_name)) for name, pve_name in raw_facts.nodes),
        outcomes=tuple(
            Outcome(
                mask(outcome.node),
                mask_reading(outcome.value) if outcome.value else None,
                _mask_error(outcome.node, outcome.error, pseudonyms) if outcome.error else None,
                outcome.seconds,
                mask(outcome.via),
            )
            for outcome in raw_facts.outcomes
        ),
    )
    objectives = GuestObjectives(
        backup_rpo_seconds=options.objectives.backup_rpo_seconds,
        backup_exempt=mask(options.objectives.backup_exempt),
        max_snapshots=options.objectives.max_snapshots,
        max_snapshots_exempt=mask(options.objectives.max_snapshots_exempt),
    )
    named = tuple(map(mask, options.named))
    masked_options = RecordedOptions(masked_facts.nodes, named, options.rpo_seconds, objectives)
    return AnonymizedPoll(masked_facts, masked_options, frozenset(left_out))


def _mask_error(node: str, error: NodeError, pseudonyms: Pseudonyms) -> NodeError:
    frame, mask = error_frame(error), pseudonyms.mask
    kept = {key: frame.get(key) for key in ("kind", "reason", "seconds")}
    masked = {"message": mask(frame["message"]), "hint": mask(frame["hint"])}
    return error_from_frame(mask(node), {**kept, **masked, "tried": [mask(route) for route in frame.get("tried", ())]})
