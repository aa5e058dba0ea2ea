"""Tests for reading the event log of a BMC from ipmitool's output and through Redfish."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from unittest.mock import Mock

import pytest

from pvefleet.core.bmc import BmcEvent, BmcLog
from pvefleet.core.ipmi_sel import parse_sel
from pvefleet.transport.bmc_redfish import RedfishBmc

MANAGER = "/redfish/v1/Managers/lab-bmc"
SEL = """\
   1 |  Pre-Init  |0000052009| Power Supply #0x51 | Power Supply AC lost | Asserted
   4 | 12/27/26 | 12:09:36 UTC | Power Unit #0x01 | AC lost | Asserted
  1c | 03/08/2026 | 07:15:00 | Button Front Panel | Power Button pressed | Asserted
12/27/26 12:09:47 UTC
"""
"""Output of ipmitool 1.8.19 against OpenIPMI's simulator. Line 3 is invented, in an older release's format."""


class PagedBmc(RedfishBmc):
    """A BMC with invented entries on two pages, in a time zone other than UTC."""

    def __init__(self, *, has_log: bool = True) -> None:
        super().__init__("pve02", Mock(system="", timeout_seconds=None), lambda: "", lambda: 0.0)
        restored = {"Created": "2026-12-01T15:20:00+05:30", "EntryCode": "Deassert", "Message": "Feed B is down"}
        lost = {"Created": "2026-12-01T15:05:00+05:30", "Message": "Only one feed has power."}
        logs = [{"@odata.id": f"{MANAGER}/LogServices/{name}"} for name in ("Audit", "Sel")[: 1 + has_log]]
        self.documents: dict[str, Any] = {
            "/redfish/v1/": {"Systems": {"@odata.id": "/systems"}},
            "/systems": {"Members": [{"@odata.id": "/systems/1"}]},
            "/systems/1": {"Links": {"ManagedBy": [{"@odata.id": MANAGER}]}},
            MANAGER: {"DateTime": "2026-12-01T17:30:00+05:30", "LogServices": {"@odata.id": f"{MANAGER}/LogServices"}},
            f"{MANAGER}/LogServices": {"Members": logs},
            f"{MANAGER}/LogServices/Sel": {"Entries": {"@odata.id": f"{MANAGER}/Logs/Sel"}},
            f"{MANAGER}/Logs/Sel": {"Members": [restored], "Members@odata.nextLink": "/page/2"},
            "/page/2": {"Members": [lost, {"Created": "0000-00-00T00:00:00Z", "Message": "no time"}]},
        }

    def _request_json(self, path: str, body: Mapping[str, str] | None = None) -> Mapping[str, Any]:
        assert body is None
        return dict(self.documents[path])


def test_ipmitool_event_log_entries_are_parsed_with_two_and_four_digit_years() -> None:
    assert parse_sel(SEL) == BmcLog(
        (
            BmcEvent(1798373376, "Power Unit #0x01 | AC lost | Asserted"),
            BmcEvent(1772954100, "Button Front Panel | Power Button pressed | Asserted"),
        ),
        clock=1798373387,
    )


def test_redfish_event_log_includes_the_entries_of_all_pages() -> None:
    events = (
        BmcEvent(1796118600, "Feed B is down | Deasserted", entry_code="Deassert"),
        BmcEvent(1796117700, "Only one feed has power."),
    )

    assert PagedBmc().event_log() == BmcLog(events, clock=1796126400)


def test_redfish_event_log_is_none_if_the_bmc_has_no_hardware_log() -> None:
    assert PagedBmc(has_log=False).event_log() is None


def test_redfish_event_log_with_endless_pagination_is_marked_incomplete() -> None:
    bmc = PagedBmc()
    bmc.documents[f"{MANAGER}/Logs/Sel"]["Members@odata.nextLink"] = f"{MANAGER}/Logs/Sel"

    log = bmc.event_log()

    assert log is not None
    assert not log.is_complete


@pytest.mark.parametrize("sel", [{}, {"Entries": {"@odata.id": "/empty"}}])
def test_redfish_event_log_falls_back_to_the_next_log_if_the_sel_is_empty(sel: dict[str, Any]) -> None:
    bmc = PagedBmc()
    bmc.documents[f"{MANAGER}/LogServices"]["Members"].append({"@odata.id": "/PlatformLog"})
    bmc.documents |= {"/PlatformLog": {"Entries": {"@odata.id": "/page/2"}}, f"{MANAGER}/LogServices/Sel": sel}
    bmc.documents["/empty"] = {"Members": []}

    assert bmc.event_log() == BmcLog((BmcEvent(1796117700, "Only one feed has power."),), clock=1796126400)


@pytest.mark.parametrize(("other", "is_read"), [({}, True), ({"LogServices": {"@odata.id": "/logs"}}, False)])
def test_redfish_system_without_a_manager_link_uses_the_only_manager_that_has_logs(
    other: dict[str, Any], is_read: bool
) -> None:
    bmc = PagedBmc()
    bmc.documents["/redfish/v1/"]["Managers"] = {"@odata.id": "/managers"}
    bmc.documents["/managers"] = {"Members": [{"@odata.id": "/mcu"}, {"@odata.id": MANAGER}]}
    bmc.documents |= {"/systems/1": {}, "/mcu": other}

    assert bmc.event_log() == (PagedBmc().event_log() if is_read else None)


def test_redfish_log_entry_with_raw_event_data_uses_its_sensor_type_and_event_time() -> None:
    bmc = PagedBmc()
    times = {"Created": "2026-11-30T08:00:00+00:00", "EventTimestamp": "2026-11-02T03:30:00+00:00"}
    entry = {"Message": "0x01FFFF", "SensorType": "Processor", "SensorNumber": 96, "EntryCode": "Assert"}
    bmc.documents[f"{MANAGER}/Logs/Sel"] = {"Members": [entry | times | {"Severity": "OK"}]}

    event = BmcEvent(1793590200, "Processor | event data 0x01FFFF", "Processor", "96", "Assert", "0x01FFFF", "OK")
    assert bmc.event_log() == BmcLog((event,), clock=1796126400)
