"""Save the nodes' journal output to a directory and load it again, so that ``cluster.logs`` can be replayed.

``DIR/logs.json`` holds the query and the metadata. ``DIR/NODE/journal.out`` and ``.err`` hold each node's output.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from shutil import copyfileobj
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.fingerprint import of_nodes
from pvefleet.core.node import MOST_PRINTED, Outcome
from pvefleet.facts import file_limits as limits
from pvefleet.facts.recording import begin, error_frame, error_of, write_file
from pvefleet.logs.journals import LogAnswer, LogLook, Query

_FORMAT = 1
_FRAME = "logs.json"


def save(asked: Query, look: LogLook, folder: Path) -> None:
    """Write the nodes' responses to *folder*, which must be empty or missing."""
    try:
        begin(folder)
        nodes = [_save_node(outcome, folder) for outcome in look.answers]
        cluster = of_nodes([outcome.value.fingerprint for outcome in look.answers if outcome.value])
        frame = {
            "format": _FORMAT,
            "fingerprint": cluster.text,
            "cluster": look.cluster,
            "taken_at": look.taken_at,
            "asked": asdict(asked),
            "nodes": nodes,
        }
        write_file(folder / _FRAME, json.dumps(frame, indent=2).encode() + b"\n")
    except OSError as error:
        raise UsageError(f"cannot record to {folder}: {error.strerror or error}") from error


def load(folder: Path, asked: Query) -> LogLook:
    """Load the nodes' responses from *folder*. The recording must have been made with the query *asked*."""
    try:
        frame = limits.read_frame(folder / _FRAME)
        if frame["format"] != _FORMAT:
            raise UsageError(f"the recording in {folder} has an unsupported format ({frame['format']})")
        options = frame["asked"]
        recorded = Query(tuple(options["units"]), str(options["since"]), str(options["grep"]), int(options["lines"]))
        if asked != recorded:
            raise UsageError(
                f"the recording in {folder} was made with different options",
                hint=f"use the recorded options: units {','.join(recorded.units)}, since {recorded.since}, "
                f"grep {recorded.grep!r}, lines {recorded.lines}",
            )
        answers = tuple(_load_node(folder, node) for node in frame["nodes"])
        return LogLook(answers, str(frame.get("cluster", "")), str(frame.get("taken_at", "")))
    except OSError as error:
        raise UsageError(f"cannot replay {folder}: {error.strerror or error}") from error
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError) as error:
        raise UsageError(f"{folder} is not a valid recording of cluster.logs: {error}") from error


def _save_node(outcome: Outcome[LogAnswer], folder: Path) -> dict[str, Any]:
    frame: dict[str, Any] = {"name": outcome.node, "seconds": outcome.seconds, "via": outcome.via}
    if outcome.error is not None:
        frame["error"] = error_frame(outcome.error)
    answer = outcome.value
    if answer is not None:
        directory = folder / outcome.node
        write_file(directory / "journal.out", b"")
        with (directory / "journal.out").open("wb") as file:
            copyfileobj(answer.output, file)
        answer.output.seek(0)
        write_file(directory / "journal.err", answer.complaint)
        frame |= {"exit": answer.exit, "sent": answer.sent, "received": answer.received}
        frame["newest_first"] = answer.newest_first
    return frame


def _load_node(folder: Path, frame: dict[str, Any]) -> Outcome[LogAnswer]:
    name = str(frame["name"])
    if "/" in name or name.startswith("."):
        raise ValueError(f"{name!r} is not a valid node name")
    error = error_of(name, frame["error"]) if "error" in frame else None
    answer = None
    if "exit" in frame:
        for file in (folder / name / "journal.out", folder / name / "journal.err"):
            if not file.is_file():
                raise ValueError(f"{name}/{file.name} is missing")
            limits.require_at_most(limits.size_of(file), MOST_PRINTED, file)
        answer = LogAnswer(
            exit=int(frame["exit"]),
            output=(folder / name / "journal.out").open("rb"),
            complaint=(folder / name / "journal.err").read_bytes(),
            sent=float(frame["sent"]),
            received=float(frame["received"]),
            newest_first=frame.get("newest_first", False) is True,
        )
    return Outcome(name, answer, error, float(frame["seconds"]), str(frame["via"]))
