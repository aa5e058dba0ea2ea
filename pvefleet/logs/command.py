"""``cluster.logs``: one look at the journals, or a look every two seconds until interrupted."""

from __future__ import annotations

import gzip
import io
import re
import zlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import IO

from pvefleet.core.errors import OutcomeUnknown, UsageError
from pvefleet.core.node import MOST_PRINTED, Node, Outcome, printed_too_much
from pvefleet.core.program import PROGRAM
from pvefleet.core.remote_files import script
from pvefleet.fleet.fleet import Fleet
from pvefleet.logs import log_recording
from pvefleet.logs.journals import LogAnswer, LogLook, NodeLog, Query, logs_report, understood
from pvefleet.logs.report import LogsReport

UNITS = ("corosync", "pve-cluster", "pve-ha-crm", "pve-ha-lrm", "watchdog-mux")
_SECONDS = 20.0
"""Limit of one look at a node's journal."""

# The exit status is journalctl's, not that of gzip behind it: it takes the way of descriptor 4.
_SCRIPT = r"""
export TZ=UTC
exec 3>&1
status=$({ {
  key=$(sha256sum /etc/corosync/authkey 2>/dev/null)
  echo "$(date +%s.%N) ${key%% *}"
  timeout -k 1 18 journalctl -o json --output-fields=MESSAGE,PRIORITY,SYSLOG_IDENTIFIER,_SYSTEMD_UNIT \
    --no-pager -q "$@"
  echo $? >&4
} | gzip -1 >&3; } 4>&1)
exit "$status"
"""
_PACKED = b"\x1f\x8b"
_POLL_SECONDS = 2.0
_SINCE, _LINES = "1h", "500"
"""What is looked for where nobody says."""
_MOST_LINES = 100_000
_AGE = re.compile(r"\d+\s*(?:s|sec|m|min|h|d|w)\Z")
_MOMENT = re.compile(
    r"(?:@\d+(?:\.\d+)?|today|yesterday|\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d)?)?|\d\d:\d\d(?::\d\d)?)\Z"
)


def query(*, unit: str, since: str, grep: str, lines: str) -> Query:
    """Return what the options of a command line ask for; one that is empty was not given."""
    chosen = bool(since or grep or lines)
    since, lines = since or _SINCE, lines or _LINES
    units = tuple(one.strip() for one in unit.split(",") if one.strip()) if unit else UNITS
    for one in units:
        if not re.match(r"[A-Za-z0-9][A-Za-z0-9@:._\\-]*\Z", one):
            raise UsageError(f"--unit must be a list of systemd unit names, not {one!r}")
    if _AGE.match(since):
        when = f"-{since.replace(' ', '')}"
    elif _MOMENT.match(since):
        when = since.replace("T", " ")
    else:
        message = f"--since must be a duration (90s, 15m, 2h, 1d) or a date and time in UTC, not {since!r}"
        raise UsageError(message, hint="for example: --since 2h")
    if not lines.isdecimal() or not 0 < int(lines) <= _MOST_LINES:
        raise UsageError(f"--lines must be a number from 1 to {_MOST_LINES}, not {lines!r}")
    return Query(units, when, grep, int(lines), chosen)


def _ask(node: Node, query: Query, clock: Callable[[], float]) -> LogAnswer:
    sent = clock()
    result = script(node, _SCRIPT, *query.arguments(), timeout=_SECONDS)
    received = clock()
    output: IO[bytes] = io.BytesIO(result.stdout)
    # What is not packed is no answer, such as a login's greeting before it: it is kept, and not understood later.
    if result.stdout.startswith(_PACKED):
        output = io.BufferedReader(gzip.GzipFile(fileobj=output))
        try:
            length = output.seek(MOST_PRINTED + 1)
        except (EOFError, OSError, zlib.error) as error:
            raise OutcomeUnknown(node.name, f"the journalctl output of {node.name} is incomplete: {error}") from error
        if length > MOST_PRINTED:
            raise printed_too_much(node.name, "journalctl")
        output.seek(0)
    return LogAnswer(result.exit, output, result.stderr, sent, received, newest_first=bool(query.grep))


def look(fleet: Fleet, asked: Query) -> LogsReport:
    """Read every target's journal once, or a recording of that, and return the merged messages."""
    if fleet.offline is not None:
        hint = f"read the logs from the live nodes: {PROGRAM} cluster.logs"
        raise UsageError("a black box or a configuration backup contains no system logs", hint=hint)
    if fleet.replay is not None:
        seen = log_recording.load(fleet.replay, asked)
    else:
        clock = fleet.environment.clock
        answers = fleet.fan_out(lambda node: _ask(node, asked, clock), nodes=fleet.target_nodes(), seconds=_SECONDS)
        seen = LogLook(answers, fleet.cluster, fleet.environment.timestamp())
        if fleet.record is not None:
            log_recording.save(asked, seen, fleet.record)
    logs = [understood(answer) for answer in seen.answers]
    return logs_report(asked, logs, cluster=seen.cluster, taken_at=seen.taken_at)


def follow(fleet: Fleet, asked: Query) -> Iterator[LogsReport]:
    """Yield a report with the messages that are new since the last one, for ever; the caller stops by interrupting."""
    if fleet.replay is not None or fleet.record is not None:
        raise UsageError("--follow cannot be combined with --record or --replay", hint="omit --follow")
    last: dict[str, tuple[int, frozenset[str]]] = {}
    told: dict[str, str] = {}

    def work(node: Node) -> LogAnswer:
        since = f"@{last[node.name][0] / 1e6:.6f}" if node.name in last else asked.since
        return _ask(node, replace(asked, since=since), fleet.environment.clock)

    while True:
        outcomes = fleet.fan_out(work, nodes=fleet.target_nodes(), seconds=_SECONDS)
        logs = [_new(understood(outcome), last) for outcome in outcomes]
        report = logs_report(asked, logs, cluster=fleet.cluster, taken_at=fleet.environment.timestamp())
        yield replace(report, nodes=tuple(replace(one, told=told.get(one.node) == one.error) for one in report.nodes))
        told = {one.node: one.error for one in report.nodes}
        # What comes from now on is all of it new.
        asked = replace(asked, chosen=True)
        fleet.environment.pause(_POLL_SECONDS)


def _new(outcome: Outcome[NodeLog], last: dict[str, tuple[int, frozenset[str]]]) -> Outcome[NodeLog]:
    """Drop what was shown already: messages of the last moment come again, by their time and text they are known."""
    log = outcome.value
    if log is None:
        return outcome
    moment, shown = last.get(outcome.node, (-1, frozenset()))
    fresh = [one for one in log if one.realtime > moment or (one.realtime == moment and one.text not in shown)]
    if fresh:
        newest = fresh[-1].realtime
        texts = frozenset(one.text for one in fresh if one.realtime == newest)
        last[outcome.node] = (newest, texts | shown if newest == moment else texts)
    return Outcome(outcome.node, NodeLog(fresh, log.offset), None, outcome.seconds, outcome.via)
