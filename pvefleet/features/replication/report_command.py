"""``replication.status``, ``log`` and ``explain-schedule``: read what each report needs, and build it."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.present import present_note
from pvefleet.core.errors import UsageError
from pvefleet.core.node import CommandResult, Node
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.isolation import ISOLATION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.replay import recording
from pvefleet.features.guests.list_command import read_for_selector
from pvefleet.features.guests.selector import parse
from pvefleet.features.replication.explain_schedule import schedule_report
from pvefleet.features.replication.job_log import log_owner, replication_log
from pvefleet.features.replication.job_schedule import read_schedule
from pvefleet.features.replication.report import ReplicationLogReport, ReplicationReport, ScheduleReport
from pvefleet.features.replication.status import replication_report
from pvefleet.transport.environment import Environment

_LOG_DIR = "/var/log/pve/replicate"
_MAX_BYTES = 4_000_000
"""Maximum number of bytes read from the end of a log. Only a sync that takes days writes a longer one."""
_TIMEOUT = 20.0
_MAX_COUNT = 1000
_LOCAL_ZONE = Path("/etc/localtime")


def replication_status(fleet: Fleet, text: str, *, problems: bool) -> ReplicationReport:
    """Return the replication jobs of the guests that *text* selects; with *problems*, only the unhealthy jobs."""
    selector = parse(text)
    cluster = read_for_selector(fleet, selector, REPLICATION, GUEST_CONFIGS, HA, BLACK_BOX, ISOLATION)
    rpo_seconds = fleet.policy.rpo_seconds
    return replication_report(cluster, selector, fleet.selected_node_names, rpo_seconds=rpo_seconds, problems=problems)


def read_log(fleet: Fleet, job: str) -> ReplicationLogReport:
    """Return the last lines of every job's log, or the complete log of the job given with ``--job``."""
    cluster = fleet.facts(REPLICATION)
    owner = log_owner(cluster, job) if job else None
    log = _read_full_log(fleet, owner, job) if owner else None
    if isinstance(fleet.record, Path):
        present_note(f"the log in {fleet.record} is not filtered and may contain secrets")
    return replication_log(
        cluster, job=job, full_log=None if log is None else log.decode("utf-8", "replace").splitlines()
    )


def _read_full_log(fleet: Fleet, owner: str, job: str) -> bytes | None:
    source = f"replication-log-{job}"
    if fleet.replay is not None:
        return recording.added_output(fleet.replay, owner, source)
    holders = [node for node in fleet.nodes if node.name == owner]
    if not holders:
        return None

    def work(node: Node) -> CommandResult:
        # The file name was found in a node's log directory or in replication.cfg; it is never unchecked user input.
        return node.run(("tail", "-c", str(_MAX_BYTES), f"{_LOG_DIR}/{job}"), timeout=_TIMEOUT)

    result = fleet.fan_out(work, nodes=holders, seconds=_TIMEOUT)[0].value
    if result is None or result.exit != 0:
        return None
    if isinstance(fleet.record, Path):
        recording.add_output(fleet.record, owner, source, result.stdout)
    elif fleet.record is not None:
        fleet.record.added_sources.add(source)
    return result.stdout


def explain(environment: Environment, text: str, zone: str, count: str) -> ScheduleReport:
    """Return the meaning and the next runs of the calendar event *text*.

    *zone* is an IANA time zone name, or empty for the local time zone. *count* is the number of runs to show.
    """
    if not text.strip():
        message = "replication.explain-schedule requires a schedule (calendar event)"
        raise UsageError(message, hint="for example: 'mon..fri 22:00', in quotes")
    if not count.isdecimal() or not 1 <= int(count) <= _MAX_COUNT:
        raise UsageError(f"--count must be a number from 1 to {_MAX_COUNT}, not {count!r}")
    schedule = read_schedule(text)
    name, rules = named_zone(zone) if zone else local_zone(environment)
    return schedule_report(
        schedule,
        name,
        rules,
        now=int(environment.clock()),
        count=int(count),
        taken_at=environment.timestamp(),
    )


def named_zone(name: str) -> tuple[str, tzinfo]:
    """Return the name and the rules of an IANA time zone."""
    try:
        return name, ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise UsageError(f"unknown time zone {name!r}", hint="for example: --zone Europe/Paris") from error


def local_zone(environment: Environment) -> tuple[str, tzinfo]:
    """Return a label and the rules of the local time zone: from ``TZ``, else from /etc/localtime, else UTC."""
    name = environment.variables.get("TZ", "").lstrip(":")
    if name:
        with suppress(UsageError):
            return f"{name} (this workstation)", named_zone(name)[1]
    try:
        target = str(_LOCAL_ZONE.resolve())
        _, _, name = target.partition("/zoneinfo/")
        with _LOCAL_ZONE.open("rb") as rules:
            return f"{name or 'local'} (this workstation)", ZoneInfo.from_file(rules, key=name or None)
    except (OSError, ValueError):
        return "UTC (this workstation has no time zone set)", UTC
