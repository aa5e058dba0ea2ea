"""Whether the alerts of a node's agent were delivered. No secret is read."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, fields

from parsers.errors import ParseError
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY, CHANNELS_FILE
from pvefleet.facts.agent.black_box import FOLDER
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source


@dataclass(frozen=True, slots=True)
class ChannelStatus:
    """The delivery history of one channel on one node. Times are seconds since the epoch, and 0 means never.

    Attributes:
        failures: the number of consecutive failed attempts; 0 if the last attempt succeeded.
        error: why the last attempt failed. It never contains a URL or token.
        rejections: how often the receiver has rejected the oldest queued message as invalid.
        dropped: the number of messages that were discarded undelivered, most recently at *dropped_at*.
    """

    delivered_at: int = 0
    failed_at: int = 0
    failures: int = 0
    error: str = ""
    rejections: int = 0
    dropped: int = 0
    dropped_at: int = 0


def parse_channel_status(text: str) -> ChannelStatus:
    """Parse a ``CHANNEL.status`` file. Unknown keys are ignored. Raise ParseError if it is damaged."""
    try:
        stored, default = json.loads(text), ChannelStatus()
        values = {field.name: stored[field.name] for field in fields(ChannelStatus) if field.name in stored}
        if isinstance(stored, dict) and all(type(values[key]) is type(getattr(default, key)) for key in values):
            return ChannelStatus(**values)
    except (ValueError, TypeError):
        pass
    raise ParseError("alert-status", "the delivery status is damaged", excerpt=text)


@dataclass(frozen=True, slots=True)
class NodeAlerts:
    """The status and the number of queued messages for each configured channel of an installed agent.

    *read_at* is the time of the poll by the node's clock, which also set the times in *statuses*.
    """

    statuses: Mapping[str, ChannelStatus]
    pending: Mapping[str, int]
    read_at: float


_STATUS = f"""\
[ -s {FOLDER}/version ] || exit 0
echo agent
[ -s {CHANNELS_FILE} ] || exit 0
cd {ALERTS_DIRECTORY} && read -r channels <{CHANNELS_FILE} || exit
for channel in $channels; do
  status={{}}
  [ ! -s "$channel.status" ] || read -r status <"$channel.status"
  set -- "$channel"/*.json
  [ -e "$1" ] || set --
  printf '%s %s %s\\n' "$channel" $# "$status"
done
"""


def parse_alert_status(answers: Answers) -> Seen[NodeAlerts | None]:
    """Return the node's alert status. The value is None if the node has no agent."""

    def parse(text: str) -> NodeAlerts | None:
        statuses, pending = {}, {}
        for line in text.splitlines()[1:]:
            if not (match := re.fullmatch(r"(\S+) ([0-9]{1,9}) (.*)", line)):
                raise ParseError("alert-status", "the line is not a delivery status", excerpt=line)
            statuses[match[1]], pending[match[1]] = parse_channel_status(match[3]), int(match[2])
        return NodeAlerts(statuses, pending, answers.ended) if text.strip() else None

    return answers.read("alert-status", ALERTS_DIRECTORY, parse)


ALERT_STATUS = ParsedSection(
    "alert-status", (Source("alert-status", _STATUS, 2, quick=True),), parse_alert_status, notes_only=True
)
