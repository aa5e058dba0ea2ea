"""``cluster.check``: reads everything, judges it, applies the waivers."""

from __future__ import annotations

from pathlib import Path

from pvefleet.core.errors import InventoryError, PvefleetError
from pvefleet.facts.section import Section
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.places import hosts_toml, project_root, typed_path
from pvefleet.status.check import check_report
from pvefleet.status.check_report import CheckReport, NagiosReport, nagios_report, nagios_unknown
from pvefleet.status.waivers_command import load_waivers


def check(fleet: Fleet, *, only: str, waivers: str, nagios: bool) -> CheckReport | NagiosReport:
    """Return the check's report; with *nagios* one line, and the exit codes of a plugin.

    Args:
        only: comma-separated codes or beginnings of codes; empty for all.
        waivers: the waivers file; empty takes ``waivers.toml`` beside hosts.toml, where there is one.
    """
    if not nagios:
        return _check(fleet, only, waivers)
    try:
        return nagios_report(_check(fleet, only, waivers))
    except PvefleetError as error:
        return nagios_unknown(error)


def _check(fleet: Fleet, only: str, waivers: str) -> CheckReport:
    path = typed_path(waivers) if waivers else _beside_hosts_toml(fleet) / "waivers.toml"
    known = load_waivers(path, required=bool(waivers))
    codes = [one.strip() for one in only.split(",")] if only else []
    machines = (Section.REACH, Section.HEALTH, Section.CERTIFICATES, Section.RUNS, Section.NEXT_BOOT, Section.CEPH)
    guests = (Section.GUESTS, Section.GUEST_CONFIGS, Section.HA, Section.REPLICATION, Section.BLACK_BOX)
    # An older recording says nothing of the nodes' room and interfaces: its check is whole but for that.
    room = () if fleet.replay else (Section.ROOM, Section.PREFLIGHT)
    facts = fleet.facts(*machines, *guests, *room)
    return check_report(facts, only=codes, waivers=known, rpo_seconds=fleet.policy.rpo_seconds)


def _beside_hosts_toml(fleet: Fleet) -> Path:
    """Return the folder of hosts.toml; on a node, or for a replay, there may be none."""
    try:
        return hosts_toml(fleet.environment).parent
    except InventoryError:
        return project_root()
