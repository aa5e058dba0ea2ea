"""``/etc/pve/replication.cfg``: the replication jobs of the whole cluster. Readable without quorum.

Schema::

    [{"id": string, "guest": integer, "number": integer, "type": string, "target": string, "source": string or null,
      "schedule": string or null, "rate": number or null, "comment": string, "disabled": boolean,
      "remove_job": string or null, "extra": [[string, string]]}]
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._section_config import ConfigSection, read_sections
from parsers._shape import Info, jc_parser
from parsers._source import percent_decoded

NAME = "replication_cfg"
info = Info("`/etc/pve/replication.cfg` file parser", ("file",), ("cat /etc/pve/replication.cfg",))

_ID = re.compile(r"([1-9][0-9]{2,8})-([0-9]{1,9})")
_KNOWN = frozenset({"target", "source", "schedule", "rate", "comment", "disable", "remove_job"})


@dataclass(frozen=True, slots=True)
class ReplicationJob:
    """One replication job.

    Attributes:
        id: ``<guest>-<number>``.
        guest: the VMID of the replicated guest.
        number: the job's number among the jobs of that guest.
        type: ``local``.
        target: the target node.
        source: the node that owned the guest when the job was last written; ``.vmlist`` has the current owner.
        schedule: a calendar event; None means every 15 minutes.
        rate: limit in MB (a million bytes) per second, or None.
        comment: the operator's comment, decoded.
        disabled: whether the job is disabled.
        remove_job: ``full`` or ``local`` if the job is marked for removal.
        extra: options that this parser does not know.
    """

    id: str
    guest: int
    number: int
    type: str
    target: str
    source: str | None
    schedule: str | None
    rate: float | None
    comment: str
    disabled: bool
    remove_job: str | None
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> tuple[ReplicationJob, ...]:
    """Read replication.cfg; an empty file has no job.

    Raises:
        ParseError: a line is not understood, a job has no target or a malformed id, or a job or option occurs twice.
    """
    return tuple(map(_job, read_sections(NAME, text)))


def _job(section: ConfigSection) -> ReplicationJob:
    match = _ID.fullmatch(section.id)
    if match is None:
        raise section.error("invalid replication job ID")
    return ReplicationJob(
        id=section.id,
        guest=int(match[1]),
        number=int(match[2]),
        type=section.type,
        target=section.required("target"),
        source=section.get("source"),
        schedule=section.get("schedule"),
        rate=section.fraction("rate"),
        comment=percent_decoded(section.get("comment") or ""),
        disabled=section.flag("disable") or False,
        remove_job=section.get("remove_job"),
        extra=section.extra(_KNOWN),
    )


parse = jc_parser(read)
