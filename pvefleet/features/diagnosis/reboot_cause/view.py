"""Print the report of ``node.why``, or render it as an HTML page."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_command, print_labeled
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.guest_outages import HEADINGS, outage_rows, print_guest_outages
from pvefleet.cli.views.local_time import local_time
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import count, span
from pvefleet.features.diagnosis.reboot_cause.messages import REDACTED
from pvefleet.features.diagnosis.reboot_cause.report import (
    Advice,
    Cause,
    EndedBoot,
    Event,
    NodeState,
    Origin,
    RebootCauseReport,
    Verdict,
)
from pvefleet.features.diagnosis.reboot_cause.timeline import is_same_event

_NAMES = {Cause.FENCE: "HA fence"}
_STYLES = {Cause.SHUTDOWN: "good", Cause.INCOMPLETE_SHUTDOWN: "warn", Cause.FORCED_OFF: "warn", Cause.UNKNOWN: "warn"}
_ORIGINS = {Origin.PSTORE: "pstore", Origin.BMC: "BMC", Origin.BLACK_BOX: "black box"}
_GUEST_HEADINGS = ("VMID", "TYPE", "NAME", "NODE", "HA")
_MAX_NAMED_PEERS = 2


def print_reboot_cause(report: RebootCauseReport, console: Console) -> None:
    """Print the verdict for each boot, the timeline of the selected boot, the missing guests and the next steps."""
    console.print(Text(report.status, "title" if report.state is NodeState.UP else "bad"))
    selected = next((boot for boot in report.boots if boot.number == report.selected), None)
    for boot in report.boots:
        console.print()
        _print_verdict(boot, console, with_evidence=boot is not selected)
    if selected and selected.timeline:
        console.print()
        others = "; --boot N shows another boot" if len(report.boots) > 1 else ""
        console.print(Text.assemble((f"Timeline of boot {selected.number}", "title"), f" (* marks evidence{others})"))
        _print_timeline(selected, console)
        if selected.boot_id and any(REDACTED in event.message for event in selected.timeline):
            note = f"text that may contain secrets is redacted; to read the whole journal, run on {report.node}:"
            print_labeled("note: ", "unseen", Text(note), console)
            print_command(f"journalctl -b {selected.boot_id} -e", console, lead="      ")
    if selected and selected.guests:
        console.print()
        console.print(Text(f"Guests at the end of boot {selected.number}", "title"))
        print_guest_outages(selected.guests, console)
    console.print()
    _print_guests(report, console)
    for lead, style, lines in (("not read: ", "warn", report.unread), ("note: ", "unseen", report.notes)):
        for line in lines:
            print_labeled(lead, style, Text(line), console)
    if report.findings:
        console.print()
        print_findings(report.findings, console, if_none="")
    if advice := (*report.next, *(selected.verdict.advice if selected else ())):
        console.print()
        console.print(Text("Next steps", "title"))
        _print_advice(advice, console)


def _print_verdict(boot: EndedBoot, console: Console, *, with_evidence: bool) -> None:
    label, style = _label(boot.verdict)
    print_labeled(f"Boot {boot.number}  ", "title", Text.assemble((label, style), f"  {_period(boot)}"), console)
    for line in (boot.verdict.summary, *boot.verdict.details):
        print_labeled("  - ", "unseen", Text(line), console)
    for event in boot.verdict.evidence if with_evidence else ():
        line = f"{_source(event)} {_text(event)}"
        print_labeled(f"  * {local_time(event.when, '%H:%M:%S')} ", "unseen", Text(line, "unseen"), console)


def _print_timeline(boot: EndedBoot, console: Console) -> None:
    rows = list(_timeline_rows(boot))
    width, day = max(len(source) for _, source, _, _ in rows), ""
    for when, source, text, is_evidence in rows:
        if day != (day := local_time(when, "%Y-%m-%d %Z")):
            console.print(Text(f"  {day}", "unseen"))
        lead = f"{'*' if is_evidence else ' '} {local_time(when, '%H:%M:%S')}  {source:<{width}}  "
        print_labeled(lead, "title" if is_evidence else "unseen", Text(text, "title" if is_evidence else ""), console)


def _print_guests(report: RebootCauseReport, console: Console) -> None:
    if report.guests:
        console.print(Text(f"Guests that have not come back: {len(report.guests)}", "bad"))
        columns = [Column(heading, shrink_order=int(heading == "NAME")) for heading in _GUEST_HEADINGS]
        print_rows(columns, _guest_rows(report), console)
    else:
        answer = ("unknown", "warn") if report.guests is None else ("none", "good")
        console.print(Text.assemble(("Guests that have not come back: ", "title"), answer))
    if report.guest_note:
        print_labeled("note: ", "unseen", Text(report.guest_note), console)


def _print_advice(advice: Sequence[Advice], console: Console) -> None:
    for step in advice:
        print_labeled("  - ", "hint", Text(step.text + (":" if step.command else ".")), console)
        if step.command:
            print_command(step.command, console, lead="      ")


def reboot_cause_page(report: RebootCauseReport) -> str:
    """Return the report as an HTML page, with the timeline of every boot."""
    from pvefleet.cli.views.page import page

    boots = [
        (
            boot,
            _label(boot.verdict),
            _period(boot),
            [(local_time(when), source, text, is_evidence) for when, source, text, is_evidence in _timeline_rows(boot)],
            (HEADINGS, outage_rows(boot.guests)),
        )
        for boot in report.boots
    ]
    return page("reboot_cause.html", report=report, boots=boots, guests=(_GUEST_HEADINGS, _guest_rows(report)))


def _label(verdict: Verdict) -> tuple[str, str]:
    name = _NAMES.get(verdict.cause, verdict.cause.replace("-", " "))
    is_probable = not verdict.confirmed and verdict.cause is not Cause.UNKNOWN
    return f"{name} (probable)" if is_probable else name, _STYLES.get(verdict.cause, "bad")


def _period(boot: EndedBoot) -> str:
    if boot.ended is None:
        return "" if boot.back_at is None else f"before {local_time(boot.back_at)}"
    parts = [local_time(boot.ended)]
    if boot.started is not None:
        parts.append(f"after {span(max(0.0, boot.ended - boot.started))} of uptime")
    parts.append("still down" if boot.back_at is None else f"down for {span(boot.back_at - boot.ended)}")
    return ", ".join(parts)


def _timeline_rows(boot: EndedBoot) -> Iterator[tuple[float, str, str, bool]]:
    """Yield the time, source and text of each event and of the next boot, and whether it is evidence."""
    rows = [
        (event.when, _source(event), _text(event), any(is_same_event(event, proof) for proof in boot.verdict.evidence))
        for event in boot.timeline
    ]
    if boot.back_at is not None:
        rows.append((boot.back_at, "", "-- the next boot begins --", False))
    yield from sorted(rows, key=lambda row: row[0])


def _source(event: Event) -> str:
    peers = ",".join(event.nodes) if len(event.nodes) <= _MAX_NAMED_PEERS else count(len(event.nodes), "peer")
    return _ORIGINS.get(event.origin, peers)


def _text(event: Event) -> str:
    return f"{event.program}: {event.message}" if event.program else event.message


def _guest_rows(report: RebootCauseReport) -> list[list[Cell]]:
    managed = {True: "yes", False: "no", None: "unknown"}
    return [
        [str(guest.vmid), "VM" if guest.type == "qemu" else "CT", guest.name, guest.node, managed[guest.ha_managed]]
        for guest in report.guests or ()
    ]
