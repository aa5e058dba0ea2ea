"""``pvesr status``: the results of the replication jobs of this node's guests. Needs quorum, takes a lock, and writes.

Prefer ``replication_state`` with ``replication_cfg``, which need no quorum or lock. Times are in the node's local time.
An error may span several lines: a line that does not begin with a job ID continues the previous line.

Schema::

    [{"id": string, "enabled": boolean, "target": string, "last_sync": string or null, "next_sync": string or null,
      "duration": number or null, "fail_count": integer, "state": string}]
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "pvesr_status"
info = Info("`pvesr status` command parser", magic_commands=("pvesr status",))


_HEADING = ["JobID", "Enabled", "Target", "LastSync", "NextSync", "Duration", "FailCount", "State"]
_TIME = r"[0-9]{4}-[0-9]{2}-[0-9]{2}_[0-9]{2}:[0-9]{2}:[0-9]{2}"
_JOB = re.compile(r"[1-9][0-9]{2,8}-[0-9]{1,9}\s.*")
_ROW = re.compile(
    rf"(?P<id>[1-9][0-9]{{2,8}}-[0-9]{{1,9}})\s+(?P<enabled>Yes|No)\s+local/(?P<target>\S+)\s+(?P<last>{_TIME}|-)"
    rf"\s+(?P<next>{_TIME}|-|pending)\s+(?P<duration>-|[0-9.e+-]+)\s+(?P<failed>[0-9]+) (?P<state>\S.*)"
)
_ENABLED = {"Yes": True, "No": False}


@dataclass(frozen=True, slots=True)
class JobStatus:
    """The status of one replication job.

    Attributes:
        id: ``<guest>-<number>``.
        enabled: whether the job is enabled.
        target: the target node.
        last_sync: the start of the last successful run, as printed; None if there was none.
        next_sync: the next run, as printed; ``pending`` if it is due; None if no run is scheduled.
        duration: the duration of the last run, in seconds.
        fail_count: the number of failed runs since the last successful run.
        state: ``OK``, ``SYNCING``, or the error, which may have several lines.
    """

    id: str
    enabled: bool
    target: str
    last_sync: str | None
    next_sync: str | None
    duration: float | None
    fail_count: int
    state: str


def read(text: str) -> tuple[JobStatus, ...]:
    """Read ``pvesr status``.

    Raises:
        ParseError: the heading is missing, a job is listed twice, or a line is not understood.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    if source.lines[0].split() != _HEADING:
        raise source.error("expected the table header of pvesr status", 1)
    jobs: list[JobStatus] = []
    for number, line in enumerate(source.lines[1:], 2):
        if _JOB.fullmatch(line):
            jobs.append(_job(source, number))
        elif jobs and jobs[-1].state not in ("OK", "SYNCING"):
            jobs[-1] = replace(jobs[-1], state=f"{jobs[-1].state}\n{line}")
        else:
            raise source.error("unrecognized line in the pvesr status output", number)
    source.refuse_duplicates([job.id for job in jobs], "a job is listed twice")
    return tuple(jobs)


def _job(source: Source, number: int) -> JobStatus:
    row = source.match(_ROW, number, "unrecognized line in the pvesr status output")
    return JobStatus(
        id=row["id"],
        enabled=source.choice(row["enabled"], _ENABLED, "Enabled", number),
        target=row["target"],
        last_sync=None if row["last"] == "-" else row["last"],
        next_sync=None if row["next"] == "-" else row["next"],
        duration=None if row["duration"] == "-" else source.fraction(row["duration"], "Duration", number),
        fail_count=source.integer(row["failed"], "FailCount", number),
        state=row["state"],
    )


parse = jc_parser(read)
