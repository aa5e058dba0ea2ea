"""What a command polls before it knows what it will ask. A wrong guess costs only a further poll.

``python -m tests.commands.first_polls`` records first_polls.toml from what each procedure asks in its test scenario.
"""

from __future__ import annotations

import tomllib
from functools import cache
from pkgutil import get_data, resolve_name

from pvefleet.facts.runs.storage import PLAN_SECTIONS
from pvefleet.facts.section import Section


@cache
def first_poll(procedure: str) -> frozenset[Section]:
    """Return the sections that a typical plan of the procedure with this name asks for."""
    table = tomllib.loads((get_data(__name__, "first_polls.toml") or b"").decode())
    names = table["procedures"].get(procedure, "").split()
    return PLAN_SECTIONS.union(resolve_name(table["sections"][name]) for name in names)
