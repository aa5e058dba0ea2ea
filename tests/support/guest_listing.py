"""Build and inspect the ``guest.list`` report of a cluster model."""

from __future__ import annotations

from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.report import GuestListReport, ListedGuest
from pvefleet.features.guests.selector import parse
from tests.support.in_memory.world import World


def list_guests(world: World, selector: str = "@all", *, on: tuple[str, ...] = (), here: str = "") -> GuestListReport:
    return guest_list(world.guest_facts(here=here), parse(selector), on)


def guest_row(report: GuestListReport, vmid: int) -> ListedGuest:
    return next(guest for guest in report.guests if guest.vmid == vmid)


def codes_and_subjects(report: GuestListReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]
