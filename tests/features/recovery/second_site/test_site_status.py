"""What ``cluster.status`` reports at both sites, before, during and after a takeover."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.model.advice.last_line import last_line
from tests.support.standby import (
    OTHER_UUID,
    SiteWorld,
    command_report,
    restored_without_start,
    two_clusters,
    vm_config_with_identity,
)


def findings(world: SiteWorld) -> dict[str, Finding]:
    reported = command_report(world, "cluster.status").findings
    return {finding.code: finding for finding in reported if finding.code.startswith(("SBY", "HLD"))}


def taken_over(source_vmid: int = 100, vmid: int = 0) -> SiteWorld:
    standby = two_clusters()
    standby.take_over(source_vmid, vmid)
    return standby


def rejects_login(prod: SiteWorld) -> None:
    prod.lose()
    prod["pve02"].unreachable = UnreachableReason.HOST_KEY_CHANGED


def test_status_reports_no_standby_findings_on_either_cluster_before_a_takeover() -> None:
    standby = two_clusters()

    assert findings(standby) == findings(standby.other) == {}


OLD_SITE: dict[str, tuple[Callable[[SiteWorld], object], str]] = {
    "silent": (lambda prod: prod.lose(), ""),
    "running": (lambda prod: None, "SBY-E-0006"),
    "starts at boot": (lambda prod: prod.set_status("stopped", 100), "SBY-E-0006"),
    "running without quorum": (lambda prod: prod.lose("pve02", "pve03"), "SBY-E-0006"),
    "held": (lambda prod: prod.hold(100, site="dr"), ""),
    "rejects the login": (rejects_login, "SBY-W-0012"),
    "processes unread": (
        lambda prod: (prod.hold(100, site="dr"), prod.answer_all("guest-processes", "", 124)),
        "SBY-W-0012",
    ),
}


@pytest.mark.parametrize("state", OLD_SITE)
def test_status_on_the_standby_lists_taken_over_guests_and_reports_if_the_old_site_may_run_them(state: str) -> None:
    prepare, code = OLD_SITE[state]
    standby = taken_over()
    prepare(standby.other)

    found = findings(standby)

    assert found.keys() == {"SBY-I-0020", code} - {""}
    assert found["SBY-I-0020"].message == "taken over from prod: guest 100"


def test_status_advice_for_a_guest_running_at_both_sites_shuts_down_the_original_by_its_own_vmid() -> None:
    standby = taken_over(100, 900)
    standby.add_guest(100, vm_config_with_identity(100, uuid=OTHER_UUID))

    finding = findings(standby)["SBY-E-0006"]

    assert "guest 900" in finding.message
    assert finding.commands[-1].endswith("-H @prod guest.shutdown 100 --hold-for dr")


def test_status_detects_a_container_running_at_both_sites_even_after_its_mac_address_changes() -> None:
    standby = taken_over(102)
    standby.edit(102, "BC:24:11", "02:00:00")

    assert "SBY-E-0006" in findings(standby)


def test_status_ignores_the_takeover_record_of_a_vmid_that_a_new_guest_reuses() -> None:
    standby = taken_over()
    standby.add_guest(100, f"name: web\n{vm_config_with_identity(100, uuid=OTHER_UUID)}")

    assert findings(standby) == {}


@pytest.mark.parametrize(
    "sources", [("takeovers",), ("guest-configs", "guest-configs-all")], ids=lambda names: names[0]
)
def test_status_on_the_standby_still_warns_if_takeover_records_or_guest_configs_cannot_be_read(
    sources: tuple[str, ...],
) -> None:
    standby = taken_over()
    for source in sources:
        standby.answer_all(source, "", 124)

    assert [finding for finding in command_report(standby, "cluster.status").findings if "-I-" not in finding.code]


def test_status_warns_about_a_held_standby_guest_only_if_no_site_is_known_to_run_it() -> None:
    standby = restored_without_start()
    assert findings(standby).keys() == {"SBY-I-0021"}

    standby.other.lose()

    assert findings(standby).keys() == {"SBY-W-0011"}


def test_status_does_not_report_a_taken_over_template_as_running_at_both_sites() -> None:
    standby = taken_over()
    for world in (standby, standby.other):
        world.set_status("stopped", 100)
        world.edit(100, r"\Z", "template: 1\n")

    assert findings(standby).keys() == {"SBY-I-0020"}


def test_status_of_an_unresponsive_cluster_suggests_a_takeover_by_its_standby() -> None:
    prod = two_clusters().other
    prod.lose()
    assert findings(prod)["SBY-W-0013"].commands[-1].endswith("-H @dr guest.restore @all --from prod")

    rejects_login(prod)

    assert findings(prod) == {}


def test_status_of_a_lost_site_leads_to_the_standby_that_has_taken_over_its_guests() -> None:
    prod = taken_over().other
    prod.lose()

    finding = findings(prod)["SBY-W-0013"]

    assert finding.message.endswith("its standby dr has taken over guest 100")
    assert not [command for command in finding.commands if "guest.restore" in command]
    assert last_line([finding])[-1].command.endswith("-H @dr cluster.status")
    assert "site-lost" not in [row.name for row in command_report(prod, "runbook.list").runbooks if row.fits]


@pytest.mark.parametrize("state", ["restored in advance", "returned", "unreachable"])
def test_status_of_a_lost_site_advises_the_restore_unless_the_standby_shows_a_takeover(state: str) -> None:
    standby = restored_without_start() if state == "restored in advance" else taken_over()
    if state == "returned":
        standby.hold(100, site="prod")
    if state == "unreachable":
        standby.lose()
    standby.other.lose()

    assert findings(standby.other)["SBY-W-0013"].commands[-1].endswith("guest.restore @all --from prod")
