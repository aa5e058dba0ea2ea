"""Recordings of earlier releases have other sources and formats, and must remain readable."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from pvefleet.facts.host.services import UNIT_STATES, UnitStatus
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.replay.older_outputs import current_form, with_unit_states
from pvefleet.facts.section import PollAnswers
from pvefleet.facts.sources import Answer
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from tests.outputs.replay import Capture
from tests.support.in_memory.world import make_storage_world

pytestmark = pytest.mark.slow


def recorded(source: str, text: str) -> PollAnswers:
    return PollAnswers({source: Answer(0, current_form(source, text.encode()), b"")}, 0.0, 0.0)


def test_addresses_in_the_text_format_of_ip_are_read() -> None:
    text = f"migration 192.168.100.0/22\n{Capture('iproute2-6.15/ip/addresses-as-text').text}"

    networks = TRANSFER_NETWORKS.parse(recorded("transfer-networks", text)).value

    assert networks.addresses_in(networks.network_for("migration")) == ("192.168.100.211",)


def test_volume_names_in_the_padded_table_of_lvs_are_read() -> None:
    text = f"\n@probe 0 script\n{Capture('lvm-2.03/lvs/names-as-text').text}\n@probe 0 storage-local-lvm\n"

    names = LOCAL_VOLUMES.parse(recorded("local-volumes", text)).value["local-lvm"].value

    assert {"data", "vm-100-disk-0", "snap_vm-100-disk-0_before-upgrade"} < names


def test_a_line_for_each_bridge_becomes_the_json_of_ip() -> None:
    output = current_form("room-machinery", b"cpus 8\nbridge vmbr0\nbridge vmbr1\n")

    assert output == b'cpus 8\nlinks [{"ifname": "vmbr0"}]\nlinks [{"ifname": "vmbr1"}]\n'


@pytest.mark.parametrize("source", ["local-volumes", "room-machinery", "transfer-networks", "volumes"])
def test_a_current_output_is_not_converted(source: str) -> None:
    world = make_storage_world()
    world.storage_contents["pve01"] = {("local-lvm", "lvmthin"): ("vm-100-disk-0",)}
    output = world.answer("pve01", source)[1].encode()

    assert output
    assert current_form(source, output) == output


def unit_states(outputs: dict[str, str], exit_: int = 0) -> Seen[Mapping[str, UnitStatus]]:
    answers = {source: Answer(exit_, text.encode(), b"") for source, text in outputs.items()}
    return UNIT_STATES.parse(PollAnswers(with_unit_states(answers), 0.0, 0.0))


@pytest.mark.parametrize("state", ["active", "failed"])
def test_the_output_of_is_active_becomes_unit_states(state: str) -> None:
    outputs = {"units": f"{state}\n" + "inactive\n" * 6, "ha-units": "active\nfailed\ninactive\n"}

    states = {unit: status.active_state for unit, status in unit_states(outputs).value.items()}

    assert (states["corosync"], states["pvestatd"], states["pve-ha-crm"]) == (state, "inactive", "failed")
    assert "pveproxy" not in states


@pytest.mark.parametrize(("uptime", "is_queued"), [(50, True), (900, False)])
def test_stopped_daemons_and_their_journals_become_unit_states(uptime: int, is_queued: bool) -> None:
    failure = "1.5 pve01 systemd[1]: pve-firewall.service: Failed with result 'exit-code'."
    outputs = {
        "machine": f"pve01\n{'0' * 32}\n{uptime}.25 10.00\n",
        "stopped-daemons": "pveproxy\npvescheduler\n",
        "unit-journals": f"unit pveproxy\nunit pve-firewall\n{failure}\n",
    }

    units = unit_states(outputs).value

    assert (units["pvedaemon"].active_state, units["pve-firewall"].active_state) == ("active", "failed")
    assert units["pveproxy"].is_queued is is_queued
    assert units["pvescheduler"].is_disabled


def test_unit_states_that_were_not_read_stay_unknown() -> None:
    assert unit_states({"ha-units": ""}, exit_=124).kind is ProblemKind.TIMED_OUT
    assert unit_states({"stopped-daemons": ""}, exit_=124).kind is ProblemKind.NOT_READ
