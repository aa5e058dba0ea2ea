"""Save the nodes' journal output to a directory and load it again, so that ``cluster.logs`` can be replayed.

``DIR/logs.json`` holds the query and the metadata. ``DIR/NODE/journal.out`` and ``.err`` hold each node's output.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from pvefleet.core.errors import UsageError
from pvefleet.core.fingerprint import majority_fingerprint
from pvefleet.core.node import MAX_OUTPUT_BYTES, Outcome
from pvefleet.facts.replay import file_limits as limits
from pvefleet.facts.replay import recording
from pvefleet.features.diagnosis.logs.journals import LogAnswer, LogPoll, LogQuery

_FORMAT = 1
_FRAME = "logs.json"
_EMPTY_ENTRY = b'{"__REALTIME_TIMESTAMP": "0", "MESSAGE": ""}\n'


def save(query: LogQuery, poll: LogPoll, directory: Path) -> None:
    """Write the nodes' responses to *directory*, which must be empty or missing."""
    with recording.writing_to(directory):
        recording.create_directory(directory)
        nodes = [_save_node(outcome, directory, query.lines) for outcome in poll.answers]
        cluster = majority_fingerprint([outcome.value.fingerprint for outcome in poll.answers if outcome.value])
        frame = {
            "format": _FORMAT,
            "fingerprint": cluster.text,
            "cluster": poll.cluster,
            "taken_at": poll.taken_at,
            "asked": asdict(query),
            "nodes": nodes,
        }
        recording.write_file(directory / _FRAME, json.dumps(frame, indent=2).encode() + b"\n")


def load(directory: Path, query: LogQuery) -> LogPoll:
    """Load the nodes' responses from *directory*. The recording must have been made with the query *query*."""
    with recording.replaying(directory, "recording of cluster.logs"):
        frame = limits.read_frame(directory / _FRAME)
        recording.require_format(directory, frame, _FORMAT)
        options = frame["asked"]
        recorded = LogQuery(tuple(options["units"]), str(options["since"]), str(options["grep"]), int(options["lines"]))
        if query != recorded:
            raise UsageError(
                f"the recording in {directory} was made with different options",
                hint=f"use the recorded options: units {','.join(recorded.units)}, since {recorded.since}, "
                f"grep {recorded.grep!r}, lines {recorded.lines}",
            )
        answers = tuple(_load_node(directory, node) for node in frame["nodes"])
        return LogPoll(answers, str(frame.get("cluster", "")), str(frame.get("taken_at", "")))


def _save_node(outcome: Outcome[LogAnswer], root: Path, max_lines: int) -> dict[str, Any]:
    frame = {"name": outcome.node, **recording.outcome_frame(outcome)}
    answer = outcome.value
    if answer is not None:
        directory = root / outcome.node
        recording.write_file(directory / "journal.out", b"")
        with (directory / "journal.out").open("wb") as file:
            file.writelines(_requested_lines(answer, max_lines))
        answer.output.seek(0)
        recording.write_file(directory / "journal.err", answer.stderr)
        frame |= {"exit": answer.exit, "sent": answer.sent, "received": answer.received}
        frame["newest_first"] = answer.newest_first
    return frame


def _requested_lines(answer: LogAnswer, max_lines: int) -> Iterator[bytes]:
    """Yield a node's output without the text of the extra message, which only shows that the journal has more."""
    entries = sum(line.startswith(b"{") for line in answer.output)
    answer.output.seek(0)
    # Line 0 has the node's clock.
    oldest = entries if answer.newest_first else 1
    for number, line in enumerate(answer.output):
        yield _EMPTY_ENTRY if number == oldest and entries > max_lines else line


def _load_node(root: Path, frame: dict[str, Any]) -> Outcome[LogAnswer]:
    outcome = recording.outcome_from_frame(frame)
    if "exit" not in frame:
        return outcome
    output, stderr = root / outcome.node / "journal.out", root / outcome.node / "journal.err"
    for file in (output, stderr):
        if not file.is_file():
            raise ValueError(f"{outcome.node}/{file.name} is missing")
        limits.require_at_most(limits.size_of(file), MAX_OUTPUT_BYTES, file)
    answer = LogAnswer(
        exit=int(frame["exit"]),
        output=output.open("rb"),
        stderr=stderr.read_bytes(),
        sent=float(frame["sent"]),
        received=float(frame["received"]),
        newest_first=frame.get("newest_first", False) is True,
    )
    return replace(outcome, value=answer)
