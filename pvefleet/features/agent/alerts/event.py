"""An alert, and the JSON document that a webhook or command receives for it."""

from __future__ import annotations

import hashlib
import html
import re
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.core.formatting import one_line, utc_time

_MAX_TEXT = 1900
"""Discord rejects more than 2,000 characters."""
_MAX_LINE = 500
_MAX_ITEMS = 20
_MAX_EVIDENCE_LINE = 200
_EVIDENCE_LINES = (10, 7, 4)
"""A message shows the largest of these numbers of lines that leaves space for the fix and the consequences."""
_WITHOUT_MARKUP = re.compile(r"(\[[A-Z]+\])? *[A-Za-z](?!.*(://|www\.))([^\W_]|[ ,.:;/()=%+&'\"-])*")


class EventState(StrEnum):
    """Why an alert is sent."""

    FIRING = "firing"
    RESOLVED = "resolved"
    LOST = "lost"
    """The data that the alert was about has been overwritten or destroyed."""
    UNKNOWN = "unknown"
    """The finding about endangered data has disappeared, but neither a rescue nor a loss was observed."""
    TEST = "test"


@dataclass(frozen=True, slots=True)
class AlertEvent:
    """One message: a cause has appeared or cleared.

    Attributes:
        node: the node that sends the message.
        at: when the message was created, in seconds since the epoch.
        finding: the cause.
        since: when the cause was first seen, in seconds since the epoch; 0 if unknown.
        related: the consequences of the cause, which get no message of their own.
    """

    state: EventState
    cluster: str
    node: str
    at: float
    finding: Finding
    since: float = 0.0
    related: tuple[Finding, ...] = ()


def event_document(event: AlertEvent) -> dict[str, Any]:
    """Return the JSON document for *event*.

    Slack and Mattermost display ``text``, Discord ``content``, and Gotify and ntfy ``title`` and ``message``. There is
    no ``id``, ``priority`` or ``type``, because these services require different values for them.
    """
    finding = event.finding
    label = finding.severity if event.state is EventState.FIRING else event.state
    title = _shorten(one_line(f"[{label.upper()}] {event.cluster or event.node}: {finding.message}"), 250)
    messages, space = [_message(event, evidence_lines) for evidence_lines in _EVIDENCE_LINES], _MAX_TEXT - len(title)
    message = _shorten(next((message for message in messages if len(message) <= space), messages[-1]), space)
    # Slack reads <...> as a link or mention. Mattermost would show "&amp;&amp;" in a command that is inline code.
    escaped = html.escape(f"{title}\n{message}", quote=False).replace(" &amp;&amp; ", " && ")
    identity = (event.cluster, event.node, event.state.value, finding.code, finding.subject, event.at)
    return {
        "format": 1,
        "event_id": hashlib.sha256(repr(identity).encode()).hexdigest()[:16],
        "state": event.state.value,
        "cluster": event.cluster,
        "node": event.node,
        "at": utc_time(event.at),
        "since": utc_time(event.since or event.at),
        "finding": {
            **_summary(finding),
            "evidence": [_shorten(line, _MAX_LINE) for line in abridged(finding.evidence, _MAX_ITEMS)],
            "fix": _shorten(finding.fix, _MAX_TEXT),
        },
        "related": [_summary(related) for related in event.related[:_MAX_ITEMS]],
        "title": title,
        "message": message,
        "text": _quote_markup(escaped),
        "content": _quote_markup(f"{title}\n{message}"),
        "allowed_mentions": {"parse": []},
    }


def abridged(evidence: Sequence[str], max_lines: int) -> tuple[str, ...]:
    """Return at most *max_lines* of *evidence*. The last two are kept: they name the device and the guests at risk."""
    if len(evidence) <= max_lines:
        return tuple(evidence)
    return (*evidence[: max_lines - 3], "(more in cluster.check)", *evidence[-2:])


def _message(event: AlertEvent, evidence_lines: int) -> str:
    finding, related = event.finding, event.related[:_MAX_ITEMS]
    lines = [f"{finding.code}, reported by {event.node} at {utc_time(event.at)}".removeprefix(", ")]
    if event.state not in (EventState.RESOLVED, EventState.TEST):
        lines += [f"  {_shorten(line, _MAX_EVIDENCE_LINE)}" for line in abridged(finding.evidence, evidence_lines)]
        vmids = {name for listed in (finding, *related) for name in listed.affected if name.isdecimal()}
        if not vmids <= set(re.findall(r"\w+", " ".join((finding.message, *lines)))):
            lines.append(_shorten(f"Affected guests: {', '.join(sorted(vmids, key=int))}", _MAX_EVIDENCE_LINE))
        lines += [f"Fix: {finding.fix}"] if finding.fix else []
        lines += [f"Also: {consequence.message}" for consequence in related]
    return "\n".join(map(one_line, lines))


def _quote_markup(text: str) -> str:
    """Turn each line that a chat service could read as Markdown, a link or a mention into inline code."""
    lines = text.replace("`", "'").split("\n")
    return "\n".join(line if _WITHOUT_MARKUP.fullmatch(line) else f"`{line}`" for line in lines)


def _summary(finding: Finding) -> dict[str, str]:
    return {
        "code": finding.code,
        "severity": finding.severity.value,
        "subject": _shorten(finding.subject, _MAX_LINE),
        "message": _shorten(finding.message, _MAX_LINE),
    }


def _shorten(text: str, length: int) -> str:
    """Return at most *length* characters of *text*, without control characters other than line breaks."""
    text = "\n".join(map(one_line, text.split("\n")))
    return text if len(text) <= length else f"{text[: length - 3]}..."
