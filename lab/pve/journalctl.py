"""Emulate `journalctl` on the lab's log files, with -u -t -p -S -U -n -o -b -k -g -r -f -q and --output-fields."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from dataclasses import dataclass, field

from . import journal, unitfiles
from .instants import parse_instant
from .journal import Record

FOLLOW_SECONDS = 600.0
PRIORITIES = ("emerg", "alert", "crit", "err", "warning", "notice", "info", "debug")
_ALIASES = {
    "-u": "unit", "--unit": "unit", "-t": "identifier", "--identifier": "identifier",
    "-p": "priority", "--priority": "priority",
    "-S": "since", "--since": "since", "-U": "until", "--until": "until", "-n": "lines", "--lines": "lines",
    "-o": "output", "--output": "output", "-g": "grep", "--grep": "grep", "-b": "boot", "--boot": "boot",
    "--output-fields": "fields",
}  # fmt: skip
_FLAGS = {
    "-r": "reverse", "--reverse": "reverse", "-f": "follow", "--follow": "follow", "-q": "quiet", "--quiet": "quiet",
    "-e": "end", "--pager-end": "end", "--utc": "utc", "-k": "dmesg", "--dmesg": "dmesg", "--list-boots": "list-boots",
}  # fmt: skip
_ALWAYS = {"__REALTIME_TIMESTAMP", "_BOOT_ID"}
_OPTIONAL = {"boot": r"-?\d+|[0-9a-f]{32}", "lines": r"\d+|all"}


@dataclass(slots=True)
class Query:
    """The filters and output options of a journalctl command. Times are in epoch seconds."""

    units: list[str] = field(default_factory=list)
    identifiers: list[str] = field(default_factory=list)
    priority: int = 7
    since: float = 0.0
    until: float = float("inf")
    lines: int | None = None
    output: str = "short"
    grep: re.Pattern[str] | None = None
    fields: frozenset[str] = frozenset()
    flags: set[str] = field(default_factory=set)

    def matches(self, record: Record) -> bool:
        """Return whether a record passes the filters."""
        return (
            self.since <= record.when <= self.until
            and record.priority <= self.priority
            and (not self.identifiers or record.ident in self.identifiers)
            and (self.grep is None or self.grep.search(record.message) is not None)
        )


def _parse_options(argv: list[str]) -> tuple[dict[str, list[str]], set[str]]:
    values: dict[str, list[str]] = {}
    flags: set[str] = set()
    rest = list(argv)
    while rest:
        arg = rest.pop(0)
        name, separator, value = arg.partition("=")
        if separator and name in _ALIASES:
            values.setdefault(_ALIASES[name], []).append(value)
        elif arg in _ALIASES:
            key = _ALIASES[arg]
            if key in _OPTIONAL and not (rest and re.fullmatch(_OPTIONAL[key], rest[0])):
                value = "0" if key == "boot" else "10"
            elif not rest:
                raise ValueError(f"option requires an argument -- '{arg.lstrip('-')}'")
            else:
                value = rest.pop(0)
            values.setdefault(key, []).append(value)
        elif arg in _FLAGS:
            flags.add(_FLAGS[arg])
        elif arg[:2] in _ALIASES and not arg.startswith("--"):
            values.setdefault(_ALIASES[arg[:2]], []).append(arg[2:])
        elif re.fullmatch(r"-[a-z]{2,}", arg):
            rest[:0] = [f"-{letter}" for letter in arg[1:]]
    return values, flags


def parse_query(argv: list[str], now: float) -> Query:
    """Parse a command line into a query.

    Raises:
        ValueError: an option has an invalid value.
    """
    values, flags = _parse_options(argv)
    request = Query(flags=flags, identifiers=values.get("identifier", []), output=values.get("output", ["short"])[-1])
    request.units = [unitfiles.canonical(name) for name in values.get("unit", [])]
    if "priority" in values:
        level = values["priority"][-1].split("..")[-1]
        request.priority = int(level) if level.isdigit() else PRIORITIES.index(level)
    for key in ("since", "until"):
        if key in values:
            setattr(request, key, parse_instant(values[key][-1], now))
    if "lines" in values:
        request.lines = None if values["lines"][-1] == "all" else int(values["lines"][-1].lstrip("+"))
    elif "follow" in flags:
        request.lines = 10
    elif "end" in flags:
        request.lines = 1000
    if "grep" in values:
        pattern = values["grep"][-1]
        request.grep = re.compile(pattern, re.IGNORECASE if pattern.islower() else 0)
        if request.lines is not None and "follow" not in flags:
            flags.add("reverse")
    if "fields" in values:
        request.fields = frozenset(",".join(values["fields"]).split(","))
    if "dmesg" in flags:
        request.identifiers = ["kernel"]
    if "boot" in values or "dmesg" in flags:
        _limit_to_boot(request, values.get("boot", ["0"])[-1])
    return request


def _limit_to_boot(request: Query, which: str) -> None:
    boots = journal.boots()
    ids = [boot_id for boot_id, _ in boots]
    index = ids.index(which) if which in ids else len(boots) - 1 + (int(which) if which.lstrip("-").isdigit() else 0)
    if not 0 <= index < len(boots):
        raise ValueError(f"Data from the specified boot ({which}) is not available: No such boot ID in journal")
    request.since = max(request.since, boots[index][1])
    if index + 1 < len(boots):
        request.until = min(request.until, boots[index + 1][1])


def format_record(record: Record, form: str = "short", utc: bool = False, only: frozenset[str] = frozenset()) -> str:
    """Format a record as journalctl does in the output mode *form*."""
    date = time.gmtime(record.when) if utc else time.localtime(record.when)
    micros = round(record.when * 1e6) % 1_000_000
    pid = f"[{record.pid}]" if record.pid else ""
    tail = f"{os.uname().nodename} {record.ident}{pid}: {record.message}"
    zone = time.strftime("%z", date)
    zone = f"{zone[:3]}:{zone[3:]}"
    if form == "cat":
        return record.message
    if form == "short-iso":
        return f"{time.strftime('%Y-%m-%dT%H:%M:%S', date)}{zone} {tail}"
    if form == "short-iso-precise":
        return f"{time.strftime('%Y-%m-%dT%H:%M:%S', date)}.{micros:06}{zone} {tail}"
    if form == "short-precise":
        return f"{time.strftime('%b %d %H:%M:%S', date)}.{micros:06} {tail}"
    if form == "short-unix":
        return f"{record.when:.6f} {tail}"
    if form == "short-full":
        return f"{time.strftime('%a %Y-%m-%d %H:%M:%S %Z', date)} {tail}"
    if form in ("json", "json-pretty"):
        fields = {key: value for key, value in _fields(record).items() if not only or key in only | _ALWAYS}
        return json.dumps(fields, indent="\t" if form == "json-pretty" else None)
    return f"{time.strftime('%b %d %H:%M:%S', date)} {tail}"


def _fields(record: Record) -> dict[str, str]:
    boot = next((boot_id for boot_id, start in reversed(journal.boots()) if start <= record.when), "")
    fields = {
        "__REALTIME_TIMESTAMP": str(round(record.when * 1e6)),
        "_BOOT_ID": boot,
        "_HOSTNAME": os.uname().nodename,
        "PRIORITY": str(record.priority),
        "SYSLOG_IDENTIFIER": record.ident,
        "MESSAGE": record.message,
    }
    if record.unit != journal.SYSTEM:
        fields["_SYSTEMD_UNIT"] = unitfiles.canonical(record.unit)
    if record.pid:
        fields["_PID"] = str(record.pid)
    return fields


def _print(records: list[Record], request: Query) -> None:
    for record in records:
        print(format_record(record, request.output, "utc" in request.flags, request.fields))
    sys.stdout.flush()


def _list_boots(request: Query) -> None:
    boots, times = journal.boots(), [record.when for record in journal.read(())]
    rows = []
    for position, (boot_id, start) in enumerate(boots):
        end = boots[position + 1][1] if position + 1 < len(boots) else float("inf")
        entry_times = [when for when in times if start <= when < end] or [start]
        rows.append((position + 1 - len(boots), boot_id, entry_times[0], entry_times[-1]))
    if request.output.startswith("json"):
        listed = [
            {"index": index, "boot_id": boot_id, "first_entry": round(first * 1e6), "last_entry": round(last * 1e6)}
            for index, boot_id, first, last in rows
        ]
        print(json.dumps(listed, separators=(",", ":")))
        return
    for index, boot_id, *entries in rows:
        first_and_last = (time.strftime("%a %Y-%m-%d %H:%M:%S %Z", time.localtime(when)) for when in entries)
        print(f"{index:>3} {boot_id}", *first_and_last)


def main(argv: list[str]) -> int:
    """Run one journalctl command."""
    try:
        request = parse_query(argv, time.time())
    except ValueError as error:
        print(str(error), file=sys.stderr)
        return 1
    if "list-boots" in request.flags:
        _list_boots(request)
        return 0
    units = tuple(name.removesuffix(".service") for name in request.units)
    records = [record for record in journal.read(units) if request.matches(record)]
    if request.lines is not None:
        records = records[len(records) - min(request.lines, len(records)) :]
    if "reverse" in request.flags:
        records.reverse()
    if not records and "quiet" not in request.flags and not request.output.startswith("json"):
        print("-- No entries --")
    try:
        _print(records, request)
        if "follow" in request.flags:
            _follow(request, units, time.time())
    except (BrokenPipeError, KeyboardInterrupt):
        return 0
    return 0 if records or request.grep is None else 1


def _follow(request: Query, units: tuple[str, ...], since: float) -> None:
    """Print new records for at most ten minutes, because no lab command may run forever."""
    end = since + FOLLOW_SECONDS
    while time.time() < end:
        time.sleep(0.1)
        request.since = since + 1e-6
        records = [record for record in journal.read(units) if request.matches(record)]
        if records:
            since = records[-1].when
            _print(records, request)
