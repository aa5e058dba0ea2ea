"""Recordings up to release 0.5.0 have text where the sources now ask for JSON. Both must remain readable."""

from __future__ import annotations

import pytest

from pvefleet.facts.pve.node_logins import TRANSFER_NETWORKS
from pvefleet.facts.replay.older_outputs import current_form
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
