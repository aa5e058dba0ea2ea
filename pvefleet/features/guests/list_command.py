"""``guest.list``, and the reading of facts for other reports that take a guest selector."""

from __future__ import annotations

from pvefleet.cli.fleet import Fleet
from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.isolation import ISOLATION
from pvefleet.facts.section import Section
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.report import GuestListReport
from pvefleet.features.guests.selector import Selector, TermKind, parse
from pvefleet.model.cluster import Cluster


def list_guests(fleet: Fleet, text: str) -> GuestListReport:
    """Return the guests that the selector *text* selects. ``-H`` limits them to the named nodes."""
    selector = parse(text)
    cluster = fleet.facts(GUESTS, GUEST_CONFIGS, MACHINE_STATES, BLACK_BOX, ISOLATION)
    return guest_list(cluster, selector, fleet.selected_node_names)


def read_for_selector(fleet: Fleet, selector: Selector, *sections: Section) -> Cluster:
    """Read *sections*, and also the run state of the guests if *selector* depends on it."""
    return fleet.facts(*sections, *sections_for(selector))


def sections_for(selector: Selector) -> tuple[Section, ...]:
    """Return the section with the run state of the guests if *selector* depends on it."""
    return (GUESTS,) if selector.has_term(TermKind.RUNNING, TermKind.STOPPED) else ()
