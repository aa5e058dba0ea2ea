"""``--record DIR --anonymize``: run a report, save its recording with pseudonyms, and check the replay.

The task never learns DIR, so it cannot write unmasked data there. It records to memory.
"""

from __future__ import annotations

import secrets
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, fields, is_dataclass, replace
from pathlib import Path
from typing import Any, cast

from pvefleet.cli.context import FleetContext
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import fleet_as_recorded, replay_fleet
from pvefleet.cli.task_definition import TaskDefinition
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import PvefleetError, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster import RawFacts
from pvefleet.facts.replay import recording
from pvefleet.facts.replay.memory import MemoryRecording
from pvefleet.features.anonymize.poll import anonymize_poll
from pvefleet.features.anonymize.pseudonyms import Pseudonyms

_OUTPUT_OPTIONS = frozenset({"nagios", "prometheus", "quiet"})
"""Options that hide the findings or write a file. The replay is checked without them."""
_LOCAL_OPTIONS = frozenset({"only", "waivers", "language", "config_backup", "since"})
"""Options whose values name nothing in the cluster. The replay gets pseudonyms in all other options."""


@dataclass(frozen=True, slots=True)
class AnonymizedRecording:
    """One call of *task* with ``--anonymize``. *notes* receives the lines to print after the report."""

    task: TaskDefinition
    context: FleetContext
    arguments: Mapping[str, Any]
    notes: list[str]
    _pseudonyms: Pseudonyms = field(default_factory=lambda: Pseudonyms(secrets.token_bytes(32)))

    def run(self, body: Callable[[], Any], source_options: Mapping[str, Any]) -> Any:
        """Return the report of *body*. The recording is also saved if *body* fails after its poll."""
        self._validate(source_options)
        directory, fleet = Path(source_options["record"]), self.context.fleet
        try:
            recording.create_directory(directory)
        except OSError as error:
            raise UsageError(f"cannot record to {directory}: {error.strerror or error}") from error
        original = fleet.replay or MemoryRecording()
        self.context.fleet = fleet if fleet.replay else replace(fleet, record=original)
        try:
            report = body()
        except Exception as error:
            self._save_and_check(original, directory, error)
            raise
        self._save_and_check(original, directory, report)
        return report

    def _validate(self, source_options: Mapping[str, Any]) -> None:
        if self.task.records_journals:
            raise UsageError(
                f"{self.task.path} does not support --anonymize: its recording contains journal messages",
                hint=pvefleet_step("record the cluster's state", TaskCall("cluster.check --record report --anonymize")),
            )
        if not source_options["record"]:
            raise UsageError("--anonymize requires --record", hint="add --record with a new directory")
        if source_options["watch"] is not None:
            raise UsageError("--anonymize cannot be combined with --watch", hint="omit --watch")

    def _save_and_check(self, original: Path | MemoryRecording, directory: Path, result: object) -> None:
        folder = original if isinstance(original, Path) else original.as_folder()
        if folder is None or not recording.is_recording(folder):
            self.notes.append(f"nothing was recorded in {directory}, because no node was polled")
            return
        raw_facts, fleet = recording.load(folder, frozenset()), self.context.fleet
        named = tuple(entry.name for entry in fleet.targets) if fleet.named else ()
        options = recording.RecordedOptions(
            raw_facts.nodes, named, fleet.policy.rpo_seconds, fleet.policy.guest_objectives
        )
        masked = anonymize_poll(raw_facts, options, self._pseudonyms)
        recording.save(
            masked.raw_facts,
            directory,
            named=masked.options.named,
            rpo_seconds=masked.options.rpo_seconds,
            objectives=masked.options.objectives,
        )
        self.notes.append(f"saved an anonymized recording in {directory}; the output on this screen is not anonymized")
        self.notes.extend(self._describe_names(raw_facts))
        if left_out := masked.left_out | _added_sources(original, raw_facts):
            self.notes.append(f"left out, because they cannot be anonymized: {', '.join(sorted(left_out))}")
        arguments = {name: value for name, value in self.arguments.items() if name not in _OUTPUT_OPTIONS}
        if any(self.arguments.get(name) for name in _OUTPUT_OPTIONS):
            # A report reads a ZIP archive as it reads a directory.
            result = self._replay(fleet_as_recorded(fleet.environment, options, cast("Path", folder)), arguments)
        masked_arguments = {name: self._mask_option(name, value) for name, value in arguments.items()}
        replayed = self._replay(replay_fleet(fleet.environment, directory), masked_arguments)
        self.notes.append(_describe_replay(result, replayed))

    def _describe_names(self, raw_facts: RawFacts) -> Iterator[str]:
        originals = (*(name for names in raw_facts.nodes for name in names), raw_facts.cluster)
        names = {name: self._pseudonyms.mask(name) for name in originals if name}
        if replaced := [f"{name} is {pseudonym}" for name, pseudonym in names.items() if pseudonym != name]:
            yield f"in the recording, {', '.join(replaced)}"
        if kept := [name for name, pseudonym in names.items() if pseudonym == name]:
            yield f"names that consist of common technical words are not replaced: {', '.join(kept)}"

    def _mask_option(self, name: str, value: object) -> object:
        if name in _LOCAL_OPTIONS or (name == "name" and self.task.path.startswith("runbook.")):
            return value
        if isinstance(value, list):
            return [self._mask_option(name, item) for item in value]
        return self._pseudonyms.mask(value) if isinstance(value, str) else value

    def _replay(self, fleet: Fleet, arguments: Mapping[str, Any]) -> object:
        """Return the task's report for a recording, or the exception that the task raises."""
        try:
            return self.task.body(FleetContext(self.context.config, fleet, self.context.commands), **arguments)
        except Exception as error:  # The recording may be made to report this very exception.
            return error


def _added_sources(original: Path | MemoryRecording, raw_facts: RawFacts) -> set[str]:
    """Return the outputs that a command has added to its recording after the poll. They are never copied."""
    if isinstance(original, MemoryRecording):
        return original.added_sources
    polled = {source for outcome in raw_facts.outcomes if outcome.value for source in outcome.value.answers.by_name}
    return {file.stem for file in original.rglob("*.out")} - polled


def _describe_replay(original: object, replayed: object) -> str:
    """Compare two results, each of which is a report or an exception."""
    if isinstance(replayed, Exception):
        reason = replayed.message if isinstance(replayed, PvefleetError) else repr(replayed)
        return f"the replay {'also ' if isinstance(original, Exception) else ''}fails: {reason}"
    if isinstance(original, Exception):
        return "the replay does not reproduce the error; mention this in the bug report"
    before, after = Counter(_finding_codes(original)), Counter(_finding_codes(replayed))
    changes = (("missing", before - after), ("additional", after - before))
    if differences := [f"{label}: {', '.join(sorted(codes))}" for label, codes in changes if codes]:
        return f"the replay gives other finding codes ({'; '.join(differences)}); mention this in the bug report"
    return "the replay gives the same finding codes"


def _finding_codes(value: object) -> Iterator[str]:
    """Yield the code of every finding in a report, at any depth."""
    if isinstance(value, Finding):
        yield value.code
    elif is_dataclass(value):
        yield from _finding_codes([getattr(value, attribute.name) for attribute in fields(value)])
    elif isinstance(value, tuple | list):
        for item in value:
            yield from _finding_codes(item)
