"""Join the records of an outage into one timeline."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace

from pvefleet.features.diagnosis.reboot_cause.outage import Outage
from pvefleet.features.diagnosis.reboot_cause.report import Cause, Event, Verdict
from pvefleet.features.diagnosis.reboot_cause.sources import SIGNIFICANT
from pvefleet.features.diagnosis.sources.kernel_messages import classify

_LAST_LINES, _LAST_LINES_OF_SHUTDOWN = 6, 2
_MAX_PER_ORIGIN = 20
_BEFORE_SECONDS = 300
_SAME_SECONDS = 2.0
_LINK_HOST = re.compile(r"link: host: (\d+) ")


def build_timeline(outage: Outage, verdict: Verdict) -> tuple[Event, ...]:
    """Return the events around the end of a boot, oldest first. The verdict's evidence is always included."""
    last = _LAST_LINES_OF_SHUTDOWN if verdict.cause is Cause.SHUTDOWN else _LAST_LINES
    # What the nodes logged until the node had last joined the cluster is about an earlier event.
    settled = (outage.joined or 0.0) + _SAME_SECONDS
    recent = [event for event in outage.last_lines(_BEFORE_SECONDS) if event.when > settled]
    significant = _without_repeats([event for event in recent if _is_significant(event)])
    until = max(outage.until, outage.departure.when if outage.departure else 0.0) + _SAME_SECONDS
    of_peers = (event for event in outage.peers if settled < event.when <= until and _concerns_node(event, outage))
    since = max(settled, outage.since - _BEFORE_SECONDS)
    operations = (event for event in outage.operations if since <= event.when <= outage.until)
    peers = _merge_peers((*of_peers, *operations))
    events = [
        *_nearest(significant, outage.since),
        *(outage.journal or ())[-last:],
        *_nearest(outage.pstore, outage.since),
        *_nearest([record.event for record in outage.bmc], outage.since),
        *_nearest(peers, outage.since),
        *outage.reset_reasons[:5],
        *outage.black_box,
    ]
    missing = [proof for proof in verdict.evidence if not any(is_same_event(proof, event) for event in events)]
    return tuple(sorted(dict.fromkeys((*events, *missing)), key=lambda event: event.when))


def is_same_event(first: Event, second: Event) -> bool:
    """Check whether two events are the same message, which several peers may have logged."""
    is_same_text = (first.origin, first.program, first.message) == (second.origin, second.program, second.message)
    return is_same_text and abs(first.when - second.when) <= _SAME_SECONDS


def _is_significant(event: Event) -> bool:
    return bool(re.search(SIGNIFICANT, event.message) or (event.program == "kernel" and classify(event.message)))


def _concerns_node(event: Event, outage: Outage) -> bool:
    """Check that a peer's message is not about its link to a third node."""
    link = _LINK_HOST.search(event.message)
    return link is None or outage.names.get(int(link[1]), outage.node) == outage.node


def _merge_peers(events: Iterable[Event]) -> list[Event]:
    merged: list[Event] = []
    positions: dict[str, int] = {}
    for event in sorted(events, key=lambda event: event.when):
        position = positions.get(event.message)
        if position is not None and is_same_event(merged[position], event):
            nodes = tuple(sorted({*merged[position].nodes, *event.nodes}))
            merged[position] = replace(merged[position], nodes=nodes)
        else:
            positions[event.message] = len(merged)
            merged.append(event)
    return merged


def _without_repeats(events: Sequence[Event]) -> list[Event]:
    """Keep the last of the messages that differ only in long numbers, such as sectors or sequence numbers."""
    latest = {re.sub(r"(?<=Retransmit List).*|\d{3,}", "", event.message): event for event in events}
    return sorted(latest.values(), key=lambda event: event.when)


def _nearest(events: Sequence[Event], moment: float) -> list[Event]:
    return sorted(events, key=lambda event: abs(event.when - moment))[:_MAX_PER_ORIGIN]
