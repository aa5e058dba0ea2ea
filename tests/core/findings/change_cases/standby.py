"""Cases for the findings about a cluster and its standby."""

from __future__ import annotations

from tests.core.findings.change_cases.case import command_case
from tests.support.standby import (
    OTHER_UUID,
    SiteWorld,
    restored_without_start,
    site_lost,
    two_clusters,
    vm_config_with_identity,
)


def with_unlisted_source(standby: SiteWorld) -> None:
    standby.other, standby.standby = None, ()


def with_own_guest(standby: SiteWorld) -> None:
    standby.add_guest(100, vm_config_with_identity(100, uuid=OTHER_UUID))


def lost_production() -> SiteWorld:
    prod: SiteWorld = site_lost().other
    return prod


def take_over(standby: SiteWorld) -> None:
    standby.take_over(100)


def hold_under_other_vmid(standby: SiteWorld) -> None:
    standby.take_over(100, 900)
    standby.hold(900, site="prod", from_backup=True)


def hide_source_guests(standby: SiteWorld) -> None:
    standby.other.answer_all("guest-processes", "", 124)


def production() -> SiteWorld:
    prod: SiteWorld = two_clusters().other
    return prod


def lose_standby(prod: SiteWorld) -> None:
    prod.other.lose()


def start_despite_hold(standby: SiteWorld) -> None:
    standby.other.hold(100, site="dr")
    standby.set_status("running", 100)


RESTORE = "guest.restore 100 --from prod"
CASES = (
    command_case("SBY-E-0001", "guest.start 100", restored_without_start, with_unlisted_source),
    command_case("SBY-E-0002", f"{RESTORE} --backups usb", site_lost),
    command_case("SBY-E-0003", f"{RESTORE} --map-bridge vmbr1=vmbr7", site_lost),
    command_case("SBY-E-0004", RESTORE, site_lost, with_own_guest),
    command_case(
        "SBY-E-0004", RESTORE, site_lost, lambda standby: standby.add_guest(100, standby.other.config_text(100))
    ),
    command_case("SBY-E-0004", f"{RESTORE} --as 901", site_lost, hold_under_other_vmid),
    command_case("SBY-E-0005", RESTORE, two_clusters),
    command_case("SBY-E-0005", RESTORE, two_clusters, hide_source_guests),
    command_case("SBY-E-0006", "cluster.status", two_clusters, take_over),
    command_case("SBY-W-0010", RESTORE, two_clusters, lambda standby: standby.other.hold(100, site="dr", age=60)),
    command_case(
        "SBY-W-0011", "cluster.status", restored_without_start, lambda standby: standby.other.hold(100, site="dr")
    ),
    command_case("SBY-W-0012", "cluster.status", two_clusters, take_over, hide_source_guests),
    command_case("SBY-W-0013", "cluster.status", lost_production),
    command_case("SBY-W-0015", "cluster.status", restored_without_start, start_despite_hold),
    command_case("SBY-I-0023", "cluster.status", production, lose_standby),
    command_case("SBY-I-0021", "cluster.status", restored_without_start),
    command_case("SBY-I-0022", "guest.restore @all --from prod", site_lost),
)
