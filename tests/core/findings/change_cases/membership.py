"""Cases for the findings of joining, removing and resetting nodes."""

from __future__ import annotations

from pvefleet.core.inventory import BmcEntry, Endpoint
from tests.core.findings.cases.cluster import boot_removed_node, four_nodes_with_qdevice, two_nodes_with_qdevice
from tests.core.findings.cases.common import three_nodes, with_guests
from tests.core.findings.cases.guests import guest_of_removed_node
from tests.core.findings.change_cases.case import answers, command_case, kill, set_on
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.world import World
from tests.support.reinstalled_node import reinstall, with_guests_on_pve02

AUTHKEY = "b" * 64 + "  /etc/corosync/authkey\n"


def add_bmc(world: World) -> None:
    """List a BMC for pve03 in hosts.toml. Pasted commands never contact it."""
    vars(world)["inventory"] = {"pve03": {"bmc": BmcEntry("redfish", Endpoint("", 0), "admin")}}


def add_standalone_node(world: World) -> None:
    world.add_standalone_node("pve09")


def standalone_nodes() -> World:
    world = World(0)
    for name in ("pve01", "pve02"):
        world.add_standalone_node(name)
    return world


def interrupt_join(world: World) -> None:
    world.add_standalone_node("pve09").overrides["authkey"] = (1, "", "No such file or directory")
    world.standalone_nodes.clear()


def replicate_to_pve03(world: World) -> None:
    world.job("120-0", "pve03")
    world.add_replicas(120, "pve01", "pve03")
    world.node_mentions.append(("replication.cfg", "local: 120-0", "target pve03"))


def add_replicated_guest(world: World) -> None:
    world.guest(200, {"pve01": 60}, node="pve03")


def add_ha_guest(world: World) -> None:
    world.add("vm:100", "pve01")


CASES = (
    command_case("REM-W-0010", "cluster.remove pve09 --dead", with_guests, guest_of_removed_node),
    command_case("REM-E-0002", "cluster.remove pve02", make_drain_world),
    command_case("REM-E-0003", "cluster.remove pve03", make_drain_world, replicate_to_pve03),
    command_case("REM-W-0006", "cluster.remove pve03", three_nodes),
    command_case("REM-E-0007", "cluster.remove pve03", three_nodes),
    command_case("REM-E-0008", "cluster.remove pve03", three_nodes, kill("pve03")),
    command_case("REM-E-0009", "cluster.remove pve03 --dead", three_nodes),
    command_case("REM-E-0009", "cluster.remove pve03 --dead", three_nodes, add_bmc),
    command_case("REM-E-0009", "cluster.remove pve02 --dead", make_drain_world),
    command_case("REM-W-0010", "cluster.remove pve03 --dead", make_drain_world, add_replicated_guest, kill("pve03")),
    command_case("REM-W-0011", "cluster.remove pve04", four_nodes_with_qdevice),
    command_case("REM-W-0012", "cluster.remove pve05 --dead", lambda: World(5), kill("pve04", "pve05")),
    command_case("REM-E-0013", "cluster.remove pve01", lambda: World(1)),
    command_case("REM-E-0014", "cluster.remove pve04", lambda: World(5), kill("pve03", "pve05"), add_ha_guest),
    command_case("JOI-W-0002", "-H pve09 cluster.join", lambda: World(1), add_ha_guest, add_standalone_node),
    command_case("SEP-E-0001", "cluster.reset pve03", three_nodes),
    command_case("SEP-E-0003", "cluster.reset pve09", three_nodes, add_standalone_node),
    command_case("SEP-W-0008", "cluster.reset pve03", three_nodes, set_on("pve03", corosync="stopped")),
    command_case("PFL-E-0003", "-H pve09 cluster.create lab", three_nodes, add_standalone_node),
    command_case("PFL-E-0006", "-H pve09 cluster.preflight", three_nodes, interrupt_join),
    command_case("PFL-E-0006", "-H pve02 cluster.preflight", with_guests_on_pve02, reinstall),
    command_case("PFL-E-0007", "-H pve03 cluster.preflight", three_nodes, set_on("pve03", corosync="stopped")),
    command_case("PFL-E-0008", "-H pve03 cluster.preflight", three_nodes, boot_removed_node),
    command_case(
        "PFL-E-0008", "-H pve09 cluster.join", three_nodes, add_standalone_node, answers("pve09", "authkey", AUTHKEY)
    ),
    command_case("PFL-E-0021", "-H pve09 cluster.join", two_nodes_with_qdevice, add_standalone_node),
    command_case("PFL-I-0032", "-H pve09 cluster.preflight", three_nodes, add_standalone_node),
    command_case("PFL-I-0034", "cluster.preflight", standalone_nodes),
    command_case("JOI-I-0001", "-H pve09 cluster.join", three_nodes, interrupt_join),
    command_case("JOI-W-0003", "-H pve09 cluster.join", three_nodes, add_standalone_node),
)
