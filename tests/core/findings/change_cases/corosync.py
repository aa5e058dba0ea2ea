"""Cases for the findings of changes to corosync, expected votes and the QDevice."""

from __future__ import annotations

import re
from collections.abc import Callable

from pvefleet.facts.quorum.qnetd import QnetdServer
from tests.core.findings.cases.case import Fault
from tests.core.findings.cases.cluster import boot_removed_node, two_nodes_with_qdevice
from tests.core.findings.cases.common import three_nodes, with_ha_resources
from tests.core.findings.change_cases.case import answers, command_case, kill, set_on
from tests.support.corosync_texts import conf_text
from tests.support.in_memory.world import World, make_corosync_world
from tests.support.returned_node import RECOVERED, onboot_config, reach_old_server, recover_elsewhere
from tests.support.scenarios.corosync_change_links import change_both_copies, world_with_dead_link

SET_UP_QDEVICE = "cluster.qdevice-setup IP --install"


def two_nodes() -> World:
    return World(2)


def configured(totem: str = "", count: int = 3) -> Callable[[], World]:
    return lambda: make_corosync_world(count, text=conf_text(count, totem=totem))


def add_ha_vm(world: World) -> None:
    world.add("vm:100", "pve02")


def qnetd_side(**fields: object) -> Fault:
    return lambda world: setattr(world, "qnetd_side", fields)


def only_link_1(count: int, totem: str = "") -> Callable[[], World]:
    def build() -> World:
        text = conf_text(count, totem=totem).replace("  interface {\n    linknumber: 0\n  }\n", "")
        world = make_corosync_world(count, text=re.sub(r" +ring0_addr: .*\n", "", text))
        world.link_addresses = {1: world.running_links()[1]}
        return world

    return build


def slow_ping_timeout(world: World) -> None:
    text = conf_text().replace("linknumber: 0\n", "linknumber: 0\n    knet_ping_timeout: 9000\n")
    world.use_conf(text)


def pending_restart(world: World) -> None:
    world.write_conf(conf_text().replace("link_mode: passive", "link_mode: active"))


SHARED_SERVER = QnetdServer("witness", installed=True, runs=True, signed=("lab", "other"))
OTHER_AUTHKEY = answers("pve03", "authkey", "b" * 64 + "  /etc/corosync/authkey\n")


def boot_with_recovered_guest(world: World) -> None:
    world.vm(RECOVERED, "pve03", onboot_config(RECOVERED))
    recover_elsewhere(world)
    set_on("pve03", corosync="stopped", is_startall_pending=True)(world)


def run_ha_guest_on_another_node(world: World) -> None:
    world.add("vm:110", "pve03", running=False)
    world["pve01"].unconfigured_vms.add(110)
    world["pve03"].corosync = "stopped"


CASES = (
    command_case("QNT-E-0002", SET_UP_QDEVICE, lambda: World(4), kill("pve04")),
    command_case("QNT-E-0003", "cluster.qdevice-setup 192.0.2.7", two_nodes_with_qdevice),
    command_case("QNT-E-0008", "cluster.qdevice-setup 10.77.0.1", two_nodes),
    command_case("QNT-E-0010", SET_UP_QDEVICE, only_link_1(2)),
    command_case(
        "QNT-E-0011", "cluster.qdevice-remove --purge-host", two_nodes_with_qdevice, qnetd_side(server=SHARED_SERVER)
    ),
    command_case("QNT-W-0012", "cluster.qdevice-status", two_nodes, qnetd_side(leftovers=True)),
    command_case("TOT-E-0001", "cluster.set-totem --set token=5000 --set consensus=6000", configured(count=5)),
    command_case("TOT-E-0001", "cluster.corosync", configured("token: 5000\nconsensus: 6000", 5)),
    command_case("TOT-E-0002", "cluster.set-totem --set token=5000", configured("consensus: 6000", 2)),
    command_case("TOT-I-0003", "cluster.corosync", configured("consensus: 9000")),
    command_case("TOT-E-0004", "cluster.corosync", configured("token: 14000"), add_ha_vm),
    command_case("TOT-W-0006", "cluster.corosync", configured("token: 900\ntoken_coefficient: 0")),
    command_case("TOT-W-0007", "cluster.set-totem --set interface.0.knet_ping_timeout=9000", configured()),
    command_case("TOT-W-0007", "cluster.corosync", configured(), slow_ping_timeout),
    command_case("TOT-W-0012", "cluster.add-link --link 0", only_link_1(3, "token_coefficient: 650")),
    command_case("TOT-I-0008", "cluster.set-totem --set link_mode=active", configured()),
    command_case("DRF-W-0002", "cluster.corosync", configured(), pending_restart),
    command_case("EDT-E-0014", "cluster.remove-link --link 0", two_nodes_with_qdevice),
    command_case("VOT-E-0006", "cluster.expected 9", three_nodes, kill("pve02", "pve03")),
    command_case("EXP-I-0005", "cluster.expected 1", three_nodes, kill("pve02", "pve03")),
    command_case("RST-W-0001", "cluster.restart-corosync", with_ha_resources),
    command_case("RST-W-0002", "cluster.restart-corosync", two_nodes),
    command_case(
        "RST-E-0003", "cluster.restart-corosync --disarm-ha", with_ha_resources, set_on("pve03", version="8.4.1")
    ),
    command_case("CHG-E-0003", "cluster.refresh-node pve03", three_nodes, boot_removed_node),
    command_case("CHG-E-0004", "cluster.refresh-node pve03", three_nodes, kill("pve02"), set_on("pve03", partition=1)),
    command_case("CHG-W-0009", "cluster.add-link --link 1", world_with_dead_link, change_both_copies),
    command_case("CHG-W-0008", "cluster.test-link --link 1 --node pve02", with_ha_resources),
    command_case(
        "EXP-E-0001", "cluster.expected 1", three_nodes, kill("pve02", "pve03"), set_on("pve01", corosync="stopped")
    ),
    command_case("CHG-E-0005", "cluster.refresh-node pve03", three_nodes, set_on("pve03", partition=1), OTHER_AUTHKEY),
    command_case("QUO-E-0007", "cluster.refresh-node pve03", three_nodes, boot_with_recovered_guest),
    command_case("QUO-E-0008", "cluster.refresh-node pve03", three_nodes, run_ha_guest_on_another_node),
    command_case("QUO-E-0009", "cluster.refresh-node pve03", three_nodes, reach_old_server),
)
