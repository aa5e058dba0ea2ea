"""``cluster.logs``: read the nodes' system journals once, or every two seconds until interrupted."""

from __future__ import annotations

import gzip
import io
import re
import zlib
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import IO

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.present import present_note
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import OutcomeUnknown, UsageError
from pvefleet.core.node import MAX_OUTPUT_BYTES, Node, Outcome, output_limit_error
from pvefleet.core.remote_files import run_script
from pvefleet.core.task_call import TaskCall
from pvefleet.core.typed_time import describe_reading, parse_age, parse_time
from pvefleet.features.diagnosis.logs import recording
from pvefleet.features.diagnosis.logs.journals import (
    LogAnswer,
    LogPoll,
    LogQuery,
    NodeLog,
    logs_report,
    parse_log_answer,
)
from pvefleet.features.diagnosis.logs.report import LogsReport

UNITS = ("corosync", "pve-cluster", "pve-ha-crm", "pve-ha-lrm", "watchdog-mux")
_SECONDS = 20.0
"""The timeout for reading one node's journal."""

# File descriptor 4 carries the exit status of journalctl past gzip, whose status the pipeline would otherwise have.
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
_GZIP_MAGIC = b"\x1f\x8b"
_POLL_SECONDS = 2.0
_SINCE, _LINES = "1h", "500"
"""The defaults of ``--since`` and ``--lines``."""
_MAX_LINES = 100_000
_UNIX_TIME = re.compile(r"@\d+(?:\.\d+)?\Z")
_DAYS_AGO = {"today": 0, "yesterday": 1}
_WITHOUT_ZONE = re.compile(r"(?:\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d(?::\d\d)?)?|\d\d:\d\d(?::\d\d)?)\Z")
"""These times are passed on as typed, because a replay compares them with the recorded text."""


def parse_query(*, unit: str, since: str, grep: str, lines: str, now: float | None = None) -> LogQuery:
    """Validate the command-line options and return the query. An empty option was not given.

    *now* is needed if *since* is a time, and not an age.
    """
    chosen = bool(since or grep or lines)
    since, lines = since or _SINCE, lines or _LINES
    units = tuple(name.strip() for name in unit.split(",") if name.strip()) if unit else UNITS
    for name in units:
        if not re.match(r"[A-Za-z0-9][A-Za-z0-9@:._\\-]*\Z", name):
            raise UsageError(f"--unit must be a list of systemd unit names, not {name!r}")
    if parse_age(since) is not None:
        when = "-" + "".join(since.split())
    elif since in _DAYS_AGO:
        when = since
        _note_start_of_day(since, now or 0.0)
    else:
        when = since if _UNIX_TIME.match(since) else _parse_since(since, now or 0.0)
    if not lines.isdecimal() or not 0 < int(lines) <= _MAX_LINES:
        raise UsageError(f"--lines must be a number from 1 to {_MAX_LINES}, not {lines!r}")
    return LogQuery(units, when, grep, int(lines), chosen)


def _note_start_of_day(day: str, now: float) -> None:
    """Tell the operator when ``today`` or ``yesterday`` starts, because journalctl runs in UTC."""
    midnight = datetime.fromtimestamp((now // 86400 - _DAYS_AGO[day]) * 86400, UTC)
    present_note(describe_reading("--since", day, midnight, local_first=False))


def _parse_since(text: str, now: float) -> str:
    """Return a typed time as journalctl reads it in UTC, and tell the operator how it was read."""
    try:
        typed = parse_time("--since", text, now=now, default_zone=UTC, latest=False)
    except UsageError as error:
        raise UsageError(error.message, hint=f"{error.hint}; or an age: --since 2h") from None
    present_note(typed.reading + ("; that is in the future" if typed.seconds > now else ""))
    if _WITHOUT_ZONE.match(text):
        return text.replace("T", " ")
    return f"{datetime.fromtimestamp(typed.seconds, UTC):%Y-%m-%d %H:%M:%S}"


def _read_journal(node: Node, query: LogQuery, clock: Callable[[], float]) -> LogAnswer:
    sent = clock()
    result = run_script(node, _SCRIPT, *query.arguments(), timeout=_SECONDS)
    received = clock()
    output: IO[bytes] = io.BytesIO(result.stdout)
    # Uncompressed output, for example after a login banner, is invalid. Keep it; parsing reports the error later.
    if result.stdout.startswith(_GZIP_MAGIC):
        output = io.BufferedReader(gzip.GzipFile(fileobj=output))
        try:
            length = output.seek(MAX_OUTPUT_BYTES + 1)
        except (EOFError, OSError, zlib.error) as error:
            raise OutcomeUnknown(node.name, f"the journalctl output of {node.name} is incomplete: {error}") from error
        if length > MAX_OUTPUT_BYTES:
            raise output_limit_error(node.name, "journalctl")
        output.seek(0)
    return LogAnswer(result.exit, output, result.stderr, sent, received, newest_first=bool(query.grep))


def read_logs(fleet: Fleet, query: LogQuery) -> LogsReport:
    """Read every target's journal once, or replay a recording, and return the merged messages."""
    if fleet.offline is not None:
        hint = pvefleet_step("read the logs from the live nodes", TaskCall("cluster.logs"))
        raise UsageError("a black box or a saved configuration contains no system logs", hint=hint)
    if fleet.replay is not None:
        poll = recording.load(fleet.replay, query)
    else:
        clock = fleet.environment.clock
        answers = fleet.fan_out(
            lambda node: _read_journal(node, query, clock), nodes=fleet.target_nodes(), seconds=_SECONDS
        )
        poll = LogPoll(answers, fleet.cluster, fleet.environment.timestamp())
        if isinstance(fleet.record, Path):
            recording.save(query, poll, fleet.record)
            present_note(f"the log in {fleet.record} is not filtered and may contain secrets")
    logs = [parse_log_answer(answer) for answer in poll.answers]
    return logs_report(query, logs, cluster=poll.cluster, taken_at=poll.taken_at)


def follow_logs(fleet: Fleet, query: LogQuery) -> Iterator[LogsReport]:
    """Yield reports with the messages that are new since the previous report, until the caller is interrupted."""
    if fleet.replay is not None or fleet.record is not None:
        raise UsageError("--follow cannot be combined with --record or --replay", hint="omit --follow")
    last: dict[str, tuple[int, frozenset[str]]] = {}
    previous_errors: dict[str, str] = {}

    def work(node: Node) -> LogAnswer:
        since = f"@{last[node.name][0] / 1e6:.6f}" if node.name in last else query.since
        return _read_journal(node, replace(query, since=since), fleet.environment.clock)

    while True:
        outcomes = fleet.fan_out(work, nodes=fleet.target_nodes(), seconds=_SECONDS)
        logs = [_drop_shown_messages(parse_log_answer(outcome), last) for outcome in outcomes]
        report = logs_report(query, logs, cluster=fleet.cluster, taken_at=fleet.environment.timestamp())
        yield replace(
            report,
            nodes=tuple(
                replace(source, told=previous_errors.get(source.node) == source.error) for source in report.nodes
            ),
        )
        previous_errors = {source.node: source.error for source in report.nodes}
        # All later messages are new, so none of them may be hidden.
        query = replace(query, chosen=True)
        fleet.environment.pause(_POLL_SECONDS)


def _drop_shown_messages(outcome: Outcome[NodeLog], last: dict[str, tuple[int, frozenset[str]]]) -> Outcome[NodeLog]:
    """Remove messages that were already shown. Those with the last timestamp are read again, and matched by text."""
    log = outcome.value
    if log is None:
        return outcome
    last_time, shown = last.get(outcome.node, (-1, frozenset()))
    fresh = [
        message
        for message in log
        if message.realtime > last_time or (message.realtime == last_time and message.text not in shown)
    ]
    if fresh:
        newest = fresh[-1].realtime
        texts = frozenset(message.text for message in fresh if message.realtime == newest)
        last[outcome.node] = (newest, texts | shown if newest == last_time else texts)
    return Outcome(outcome.node, NodeLog(fresh, log.offset), None, outcome.seconds, outcome.via)
