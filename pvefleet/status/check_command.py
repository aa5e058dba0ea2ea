"""``cluster.check``: poll the sections that the checks declare, run the checks and apply the waivers."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.errors import InventoryError, PvefleetError
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.paths import expand_path, project_root, require_hosts_toml
from pvefleet.status.check import check_report, checked_sections
from pvefleet.status.check_report import CheckReport, NagiosReport, nagios_report, nagios_unknown
from pvefleet.status.waivers_command import load_waivers


def check(fleet: Fleet, *, only: str, waivers: str, nagios: bool) -> CheckReport | NagiosReport:
    """Return the report of ``cluster.check``; with *nagios*, one line and the exit code of a Nagios plugin.

    Args:
        only: comma-separated codes or code prefixes; empty for all.
        waivers: the waivers file. If empty, ``waivers.toml`` next to hosts.toml is used if it exists.
    """
    if not nagios:
        return run_checks(fleet, only=only, waivers=waivers)[1]
    try:
        return nagios_report(run_checks(fleet, only=only, waivers=waivers)[1])
    except PvefleetError as error:
        return nagios_unknown(error)


def run_checks(
    fleet: Fleet, *extra_sections: Section, only: str = "", waivers: str = ""
) -> tuple[ClusterFacts, CheckReport]:
    """Return the facts and the report.

    The facts include the sections in *extra_sections* as well as those of the checks.
    """
    path = expand_path(waivers) if waivers else _hosts_toml_directory(fleet) / "waivers.toml"
    known = load_waivers(path, required=bool(waivers))
    codes = [code.strip() for code in only.split(",")] if only else []
    facts = fleet.facts(*checked_sections(), *extra_sections)
    return facts, check_report(facts, only=codes, waivers=known, rpo_seconds=fleet.policy.rpo_seconds)


def _hosts_toml_directory(fleet: Fleet) -> Path:
    """Return the directory of hosts.toml, or the project root if there is none, as on a node or in a replay."""
    try:
        return require_hosts_toml(fleet.environment).parent
    except InventoryError:
        return project_root()
