"""``cluster.check``: reads everything, judges it, applies the waivers."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.errors import InventoryError, PvefleetError
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.places import hosts_toml, project_root, typed_path
from pvefleet.status.check import check_report, checked_sections
from pvefleet.status.check_report import CheckReport, NagiosReport, nagios_report, nagios_unknown
from pvefleet.status.waivers_command import load_waivers


def check(fleet: Fleet, *, only: str, waivers: str, nagios: bool) -> CheckReport | NagiosReport:
    """Return the check's report; with *nagios* one line, and the exit codes of a plugin.

    Args:
        only: comma-separated codes or beginnings of codes; empty for all.
        waivers: the waivers file; empty takes ``waivers.toml`` beside hosts.toml, where there is one.
    """
    if not nagios:
        return checked(fleet, only=only, waivers=waivers)[1]
    try:
        return nagios_report(checked(fleet, only=only, waivers=waivers)[1])
    except PvefleetError as error:
        return nagios_unknown(error)


def checked(fleet: Fleet, *more: Section, only: str = "", waivers: str = "") -> tuple[ClusterFacts, CheckReport]:
    """Return the facts, with *more* sections than the check needs, and its report."""
    path = typed_path(waivers) if waivers else _beside_hosts_toml(fleet) / "waivers.toml"
    known = load_waivers(path, required=bool(waivers))
    codes = [one.strip() for one in only.split(",")] if only else []
    facts = fleet.facts(*checked_sections(), *more)
    return facts, check_report(facts, only=codes, waivers=known, rpo_seconds=fleet.policy.rpo_seconds)


def _beside_hosts_toml(fleet: Fleet) -> Path:
    """Return the folder of hosts.toml; on a node, or for a replay, there may be none."""
    try:
        return hosts_toml(fleet.environment).parent
    except InventoryError:
        return project_root()
