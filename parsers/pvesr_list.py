"""``pvesr list``: the replication jobs of the cluster. Exit status 0, with and without quorum.

The heading is always printed. The source, the comment and a pending removal are not shown; read ``replication.cfg``
for these.

Schema::

    [{"id": string, "target": string, "schedule": string, "rate": number or null, "enabled": boolean}]
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import Source

NAME = "pvesr_list"
info = Info("`pvesr list` command parser", magic_commands=("pvesr list",))

_HEADING = ["JobID", "Target", "Schedule", "Rate", "Enabled"]
_ROW = re.compile(
    r"(?P<id>[1-9][0-9]{2,8}-[0-9]{1,9})\s+local/(?P<target>\S+)\s+(?P<schedule>\S.*?)"
    r"\s+(?P<rate>-|[0-9.]+)\s+(?P<enabled>yes|no)\s*"
)
_ENABLED = {"yes": True, "no": False}


@dataclass(frozen=True, slots=True)
class ListedJob:
    """One replication job.

    Attributes:
        id: ``<guest>-<number>``.
        target: the target node.
        schedule: a calendar event.
        rate: limit in MB (a million bytes) per second, or None.
        enabled: whether the job is enabled.
    """

    id: str
    target: str
    schedule: str
    rate: float | None
    enabled: bool


def read(text: str) -> tuple[ListedJob, ...]:
    """Read ``pvesr list``.

    Raises:
        ParseError: the heading is missing, a job is listed twice, or a line is not understood.
    """
    source = Source(NAME, text)
    source.refuse_nothing()
    if source.lines[0].split() != _HEADING:
        raise source.error("expected the table header of pvesr list", 1)
    jobs = [_job(source, number) for number in range(2, len(source.lines) + 1)]
    source.refuse_duplicates([job.id for job in jobs], "a job is listed twice")
    return tuple(jobs)


def _job(source: Source, number: int) -> ListedJob:
    row = source.match(_ROW, number, "unrecognized line in the pvesr list output")
    rate = None if row["rate"] == "-" else source.fraction(row["rate"], "Rate", number)
    enabled = source.choice(row["enabled"], _ENABLED, "Enabled", number)
    return ListedJob(row["id"], row["target"], row["schedule"], rate, enabled)


parse = jc_parser(read)
