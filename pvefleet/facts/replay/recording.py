"""Recordings: the raw answers of a poll, saved in a directory so that any report can be replayed from them.

``DIR/look.json`` holds the metadata (the *frame*), and ``DIR/NODE/SOURCE.out`` and ``.err`` hold the output of each
source. A recording is meant to be shared, so :mod:`pvefleet.facts.replay.redaction` applies the allow list.
"""

from __future__ import annotations

import io
import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pvefleet.core.errors import (
    NodeError,
    OutcomeUnknown,
    ProcessingFailure,
    TimedOut,
    Unreachable,
    UnreachableReason,
    UsageError,
)
from pvefleet.core.fingerprint import majority_fingerprint
from pvefleet.core.node import Outcome
from pvefleet.core.node_name import names_in_cluster
from pvefleet.core.objectives import NO_OBJECTIVES, GuestObjectives
from pvefleet.facts.base import BASE
from pvefleet.facts.changes.document import common_files
from pvefleet.facts.cluster import NodeReading, RawFacts
from pvefleet.facts.guests import configs as guest_configs
from pvefleet.facts.observation import NOT_KEPT
from pvefleet.facts.pve.fingerprint import fingerprint
from pvefleet.facts.replay import file_limits as limits
from pvefleet.facts.replay.older_outputs import current_form, current_sections, with_unit_states
from pvefleet.facts.replay.redaction import Redactor
from pvefleet.facts.section import Section, all_sections
from pvefleet.facts.sources import Answer, Answers

if TYPE_CHECKING:
    from zipfile import Path as ZipPath

    Folder = Path | ZipPath

_FORMAT = 1
_FRAME = "look.json"
_PACKED = guest_configs.SOURCES[0].name
_MAX_NODES = 256
_SOURCE_NAME = re.compile(r"[a-z][a-z0-9-]*")


@dataclass(frozen=True, slots=True)
class RecordedOptions:
    """The settings from the command line and hosts.toml on which a recorded report depends.

    Attributes:
        nodes: each node's name in hosts.toml and its name in the cluster.
        named: the nodes given with ``-H``; empty if the option was omitted.
        rpo_seconds: the maximum age of a replica; None if the age is not checked.
        objectives: the objectives for backups and snapshots.
    """

    nodes: tuple[tuple[str, str], ...] = ()
    named: tuple[str, ...] = ()
    rpo_seconds: float | None = None
    objectives: GuestObjectives = NO_OBJECTIVES


@contextmanager
def writing_to(folder: Path) -> Iterator[None]:
    """Turn a failed write to the recording in *folder* into a UsageError."""
    try:
        yield
    except OSError as error:
        raise UsageError(f"cannot record to {folder}: {error.strerror or error}") from error


@contextmanager
def replaying(folder: Folder, expected: str = "recording") -> Iterator[None]:
    """Turn a failed read of *folder*, and the errors that missing or wrong values cause, into a UsageError."""
    try:
        yield
    except OSError as error:
        raise UsageError(f"cannot replay {folder}: {error.strerror or error}") from error
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError) as error:
        raise UsageError(f"{folder} is not a valid {expected}: {error}") from error


def require_format(folder: Folder, frame: dict[str, Any], supported: int) -> None:
    """Raise UsageError unless the *frame* of the recording in *folder* has the *supported* format."""
    if frame["format"] != supported:
        raise UsageError(f"the recording in {folder} has an unsupported format ({frame['format']})")


def create_directory(folder: Path) -> None:
    """Create the directory for a recording, accessible only to its owner. It must be new or empty."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if any(folder.iterdir()):
        raise UsageError(
            f"cannot record to {folder}: it is not empty", hint="pass a new or empty directory to --record"
        )
    folder.chmod(0o700)


def write_file(file: Path, data: bytes) -> None:
    """Write a file of a recording, accessible only to its owner."""
    file.parent.mkdir(mode=0o700, exist_ok=True)
    file.touch(mode=0o600)
    file.write_bytes(data)


def save(
    raw_facts: RawFacts,
    folder: Path,
    *,
    named: Sequence[str] = (),
    rpo_seconds: float | None = None,
    objectives: GuestObjectives = NO_OBJECTIVES,
) -> None:
    """Write *raw_facts* to *folder*, which must be new or empty.

    See :class:`RecordedOptions` for the other arguments.
    """
    with writing_to(folder):
        create_directory(folder)
        for name, data in _files(raw_facts, named, rpo_seconds, objectives).items():
            write_file(folder / name, data)


def as_zip(raw_facts: RawFacts, *, rpo_seconds: float | None) -> bytes:
    """Return the files of a recording as a ZIP archive."""
    import zipfile

    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in _files(raw_facts, (), rpo_seconds).items():
            archive.writestr(name, data)
    return out.getvalue()


def _files(
    raw_facts: RawFacts, named: Sequence[str], rpo_seconds: float | None, objectives: GuestObjectives = NO_OBJECTIVES
) -> dict[str, bytes]:
    """Return the files of a recording by their paths, the frame last."""
    files: dict[str, bytes] = {}
    changes = (outcome.value.answers.by_name.get("changes") for outcome in raw_facts.outcomes if outcome.value)
    redactor = Redactor(common_files(answer.stdout for answer in changes if answer))
    nodes = [
        _save_node(files, redactor, *names, outcome)
        for names, outcome in zip(raw_facts.nodes, raw_facts.outcomes, strict=True)
    ]
    for_advice = raw_facts.advice_sections or frozenset()
    frame = {
        "format": _FORMAT,
        "cluster": raw_facts.cluster,
        "fingerprint": majority_fingerprint(
            [fingerprint(outcome.value.answers) for outcome in raw_facts.outcomes if outcome.value]
        ).text,
        "taken_at": raw_facts.taken_at,
        "clock_limit": raw_facts.clock_limit,
        "here": raw_facts.here,
        "sections": sorted(section.name for section in raw_facts.sections - for_advice),
        **({"advice_sections": sorted(section.name for section in for_advice)} if for_advice else {}),
        "named": list(named),
        "rpo_seconds": rpo_seconds,
        **({} if objectives == NO_OBJECTIVES else {"objectives": asdict(objectives)}),
        "nodes": nodes,
    }
    return files | {_FRAME: json.dumps(frame, indent=2).encode() + b"\n"}


def is_recording(folder: Folder) -> bool:
    """Check that *folder* contains a poll."""
    return (folder / _FRAME).exists()


def recorded_options(folder: Folder) -> RecordedOptions:
    """Return the settings with which *folder* was recorded, or the defaults if it does not contain a poll."""
    if not is_recording(folder):
        return RecordedOptions()
    with replaying(folder):
        frame = limits.read_frame(folder / _FRAME)
        return RecordedOptions(
            nodes=_nodes(frame),
            named=tuple(str(name) for name in frame.get("named", ())),
            rpo_seconds=None if frame.get("rpo_seconds") is None else float(frame["rpo_seconds"]),
            objectives=_objectives(frame.get("objectives", {})),
        )


def _objectives(recorded: dict[str, Any]) -> GuestObjectives:
    rpo_seconds, max_snapshots = recorded.get("backup_rpo_seconds"), recorded.get("max_snapshots")
    return GuestObjectives(
        backup_rpo_seconds=None if rpo_seconds is None else float(rpo_seconds),
        backup_exempt=str(recorded.get("backup_exempt", "")),
        max_snapshots=None if max_snapshots is None else int(max_snapshots),
        max_snapshots_exempt=str(recorded.get("max_snapshots_exempt", "")),
    )


def add_output(folder: Path, node: str, source: str, data: bytes) -> None:
    """Add the output of one more command on *node* to a recording."""
    with writing_to(folder):
        write_file(folder / node / f"{source}.out", data)


def add_advice_sections(folder: Path, sections: Collection[Section], answers: Mapping[str, Answers]) -> None:
    """Add the *answers* of a further round trip, by node, to the poll in *folder*."""
    files: dict[str, bytes] = {}
    changes = (own.by_name.get("changes") for own in answers.values())
    redactor = Redactor(common_files(answer.stdout for answer in changes if answer))
    with writing_to(folder):
        frame = limits.read_frame(folder / _FRAME)
        frame["advice_sections"] = sorted({*frame.get("advice_sections", ()), *(section.name for section in sections)})
        for node in frame["nodes"]:
            if node["name"] in answers and "exits" in node:
                node["exits"] |= _save_answers(files, redactor, node["name"], answers[node["name"]].by_name)
        for name, data in (files | {_FRAME: json.dumps(frame, indent=2).encode() + b"\n"}).items():
            write_file(folder / name, data)


def added_output(folder: Path, node: str, source: str) -> bytes | None:
    """Return the output that :func:`add_output` saved, or None."""
    place = folder / node / f"{source}.out"
    limits.require_at_most(limits.size_of(place), limits.MAX_UNPACKED, place)
    return limits.read(place) if place.exists() else None


def load(folder: Folder, wanted: frozenset[Section]) -> RawFacts:
    """Return the facts recorded in *folder*. A *wanted* section or a source that it lacks replays as unknown."""
    with replaying(folder):
        frame = limits.read_frame(folder / _FRAME)
        require_format(folder, frame, _FORMAT)
        nodes = _nodes(frame)
        _require_within_limits(folder, frame)
        datetime.fromisoformat(frame["taken_at"])
        sources = {source for node in frame["nodes"] for source in node.get("exits", ())}
        sections = frozenset(_section_named(name, wanted) for name in current_sections(frame["sections"], sources))
        for_advice = frozenset(_section_named(name, wanted) for name in frame.get("advice_sections", ()))
        missing = wanted - sections - for_advice
        if all(section.notes_only for section in missing):
            missing = frozenset()
        return RawFacts(
            cluster=str(frame["cluster"]),
            taken_at=str(frame["taken_at"]),
            clock_limit=float(frame["clock_limit"]),
            here=str(frame["here"]),
            sections=sections | for_advice | missing,
            advice_sections=for_advice - wanted,
            nodes=nodes,
            outcomes=tuple(_load_node(folder, node) for node in frame["nodes"]),
            not_recorded=tuple(sorted(section.name for section in missing)),
        )


def _section_named(name: str, wanted: frozenset[Section]) -> Section:
    """Return the section called *name*, from BASE and *wanted*, or else by importing this whole package."""
    section = next((section for section in (BASE, *wanted) if section.name == name), None) or all_sections().get(name)
    if section is None:
        raise ValueError(f"{name!r} is not a known section")
    return section


def _nodes(frame: dict[str, Any]) -> tuple[tuple[str, str], ...]:
    """Return every node's name in hosts.toml and in the cluster; older versions kept the latter with its domain."""
    limits.require_at_most(len(frame["nodes"]), _MAX_NODES, _FRAME, "nodes")
    names = [str(node["name"]) for node in frame["nodes"]]
    return tuple(zip(names, names_in_cluster([str(node["pve_name"]) for node in frame["nodes"]]), strict=True))


def _save_node(
    files: dict[str, bytes], redactor: Redactor, name: str, pve_name: str, outcome: Outcome[NodeReading]
) -> dict[str, Any]:
    frame = {"name": name, "pve_name": pve_name, **outcome_frame(outcome)}
    reading = outcome.value
    if reading is not None:
        frame |= {
            "sent": reading.sent,
            "received": reading.received,
            "began": reading.answers.began,
            "ended": reading.answers.ended,
            "exits": _save_answers(files, redactor, name, reading.answers.by_name),
        }
    return frame


def _save_answers(
    files: dict[str, bytes], redactor: Redactor, node: str, answers: Mapping[str, Answer]
) -> dict[str, int | str | None]:
    """Add the output of each source to *files*, and return the exit statuses."""
    for source, answer in answers.items():
        if answer.stdout:
            files[f"{node}/{source}.out"] = redactor.output(source, answer.stdout)
        if answer.stderr:
            files[f"{node}/{source}.err"] = answer.stderr
    return {source: "skipped" if answer.skipped else answer.exit for source, answer in answers.items()}


def _load_node(folder: Folder, frame: dict[str, Any]) -> Outcome[NodeReading]:
    outcome = outcome_from_frame(frame)
    if "exits" not in frame:
        return outcome
    place = folder / outcome.node
    by_name = {
        source: Answer(
            exit=exit_ if isinstance(exit_, int) else None,
            stdout=current_form(source, limits.read(place / f"{source}.out")),
            stderr=limits.read(place / f"{source}.err"),
            skipped=exit_ == "skipped",
        )
        for source, exit_ in frame["exits"].items()
    }
    answers = Answers(with_unit_states(by_name), float(frame["began"]), float(frame["ended"]), missing=NOT_KEPT)
    return replace(outcome, value=NodeReading(answers, float(frame["sent"]), float(frame["received"])))


def _require_within_limits(folder: Folder, frame: dict[str, Any]) -> None:
    """Check the names and sizes of all files that the frame refers to, before any of them is read."""
    sources = [(str(node["name"]), source) for node in frame["nodes"] for source in node.get("exits", ())]
    limits.require_at_most(len(sources), limits.MAX_FILES, folder, "files")
    for node, source in sources:
        if "/" in node or node.startswith(".") or not _SOURCE_NAME.fullmatch(source):
            raise ValueError(f"{f'{node}/{source}'[:80]!r} is not a valid node and source name")
    size = sum(limits.size_of(folder / node / f"{source}.{end}") for node, source in sources for end in ("out", "err"))
    limits.require_at_most(size, limits.MAX_UNPACKED, folder)
    # Guest configurations are compressed inside their files.
    files = [folder / node / f"{source}.out" for node, source in sources if source == _PACKED]
    limits.require_at_most(sum(map(limits.size_of, files)), limits.MAX_CONFIGS, f"{_PACKED}.out in {folder}")
    size += limits.unpacked_size(limits.read(file).partition(b"\n")[2] for file in files)
    limits.require_at_most(size, limits.MAX_UNPACKED, f"the unpacked size of {folder}")


def outcome_frame(outcome: Outcome[Any]) -> dict[str, Any]:
    """Serialize the duration, the route and the error of *outcome*."""
    error = {} if outcome.error is None else {"error": error_frame(outcome.error)}
    return {"seconds": outcome.seconds, "via": outcome.via, **error}


def outcome_from_frame(frame: dict[str, Any]) -> Outcome[Any]:
    """Rebuild a node's outcome without its value. The node's name is safe to use as a directory name."""
    name = str(frame["name"])
    if "/" in name or name.startswith("."):
        raise ValueError(f"{name!r} is not a valid node name")
    error = error_from_frame(name, frame["error"]) if "error" in frame else None
    return Outcome(name, None, error, float(frame["seconds"]), str(frame["via"]))


def error_frame(error: NodeError) -> dict[str, Any]:
    """Serialize *error* as a JSON object."""
    frame: dict[str, Any] = {"kind": type(error).__name__, "message": error.message, "hint": error.hint}
    if isinstance(error, Unreachable):
        frame |= {"reason": error.reason.value, "tried": list(error.tried)}
    if isinstance(error, TimedOut):
        frame["seconds"] = error.seconds
    return frame


def error_from_frame(name: str, frame: dict[str, Any]) -> NodeError:
    """Rebuild the error that :func:`error_frame` serialized as *frame*."""
    message, hint = str(frame["message"]), str(frame["hint"])
    if frame["kind"] == "Unreachable":
        tried = tuple(str(route) for route in frame["tried"])
        return Unreachable(name, message, reason=UnreachableReason(frame["reason"]), tried=tried, hint=hint)
    if frame["kind"] == "TimedOut":
        return TimedOut(name, message, seconds=float(frame["seconds"]), hint=hint)
    kind = ProcessingFailure if frame["kind"] == "ProcessingFailure" else OutcomeUnknown
    return kind(name, message, hint=hint)
