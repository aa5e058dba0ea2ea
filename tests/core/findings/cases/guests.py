"""Cases for the findings about guests."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pvefleet.core.errors import UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.facts.advice_needs import FIND_CRASHED_GUESTS, FIND_RECOVERED_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.pve.ha import HA
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.guests.steps.pending_imports import endangered_guest_findings
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.core.findings.cases.case import Case, Fault
from tests.core.findings.cases.common import add_guest, with_guests, with_ha_resources
from tests.support import owed_stage, rescue_stage
from tests.support.in_memory.state.guests import Copy
from tests.support.in_memory.state.machine_states import failed_start, machine_states_answer
from tests.support.in_memory.world import World
from tests.support.node_restore_stage import RebuildWorld
from tests.support.pending_imports import add_import


def full_status_findings(world: World) -> Sequence[Finding]:
    return status_report(world.facts(*STATUS_SECTIONS)).findings


def vm_state_findings(world: World) -> Sequence[Finding]:
    return status_report(world.facts(GUESTS, HA, MACHINE_STATES)).findings


def qemu_reports(vms: Any, **more: Any) -> Fault:
    return lambda world: world["pve01"].overrides.update({"machine-states": machine_states_answer(vms, **more)})


def guest_list_findings(world: World) -> Sequence[Finding]:
    return guest_list(world.guest_facts(), parse("@all")).findings


def running_guest_findings(world: World) -> Sequence[Finding]:
    return guest_list(world.guest_facts(), parse("@all,-@stopped")).findings


def isolate_pve03(world: World) -> Copy:
    """Isolate pve03 and return its own copy of /etc/pve."""
    world["pve03"].partition = 1
    return world.own.setdefault("pve03", Copy(dict(world.shared.confs)))


def disputed_owner(world: World) -> None:
    isolate_pve03(world)
    world.shared.confs[("pve01", "lxc", 101)] = world.shared.confs.pop(("pve03", "lxc", 101))


def running_twice(world: World) -> None:
    disputed_owner(world)
    world["pve01"].containers[101] = "running"


def process_on_wrong_node(world: World) -> None:
    world["pve02"].unconfigured_vms.add(100)
    world["pve01"].vms[100] = "stopped"


def outdated_config(world: World) -> None:
    isolate_pve03(world)
    world.shared.confs[("pve03", "lxc", 101)] = "hostname: ct101\nmemory: 128\n"


def config_being_moved(world: World) -> None:
    moved = Copy(dict(world.shared.confs))
    moved.confs[("pve02", "qemu", 100)] = moved.confs.pop(("pve01", "qemu", 100))
    world.own["pve02"] = moved


def listed_without_config(world: World) -> None:
    for node in world.nodes.values():
        listing = '{"version": 2, "ids": {"105": {"node": "pve02", "type": "lxc", "version": 1}}}'
        node.overrides["vmlist"] = (0, listing, "")


def configs_unreadable(world: World) -> None:
    world["pve01"].unreachable = world["pve02"].unreachable = UnreachableReason.TIMEOUT
    world["pve03"].overrides["guest-configs-all"] = (124, "", "")


def guest_of_removed_node(world: World) -> None:
    world.shared.confs[("pve09", "qemu", 109)] = "name: old\n"
    world.removed_nodes.append("pve09")


def failed_onboot_start(world: World) -> None:
    world.vm(102, "pve01", "onboot: 1\n")
    qemu_reports({}, failed_starts=[failed_start(102, "no such volume")])(world)


def same_vmid_outside_cluster(text: str) -> Fault:
    def make(world: World) -> None:
        world.shared.confs[("pve01", "qemu", 102)] = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"
        world["pve01"].vms[102] = "stopped"
        world.add_standalone_node("pve04").vms[100] = "running"
        world.own["pve04"] = Copy({("pve04", "qemu", 100): text})

    return make


def recovery_findings(world: World) -> Sequence[Finding]:
    """Return the findings of a status whose second poll has read the journal of the CRM."""
    return status_report(world.facts(*STATUS_SECTIONS, *FIND_RECOVERED_GUESTS.sections)).findings


def night_findings(world: World) -> Sequence[Finding]:
    return check_report(world.facts(*checked_sections()), only=["FOV"]).findings


def crash_findings(world: World) -> Sequence[Finding]:
    """Return the findings of a status whose second poll has read the black boxes and the task histories."""
    return status_report(world.facts(*STATUS_SECTIONS, *FIND_CRASHED_GUESTS.sections)).findings


CASES = (
    Case("GST-E-0001", guest_list_findings, with_guests, disputed_owner),
    Case("GST-E-0002", guest_list_findings, with_guests, running_twice),
    Case("GST-W-0003", guest_list_findings, with_guests, add_guest("this is no option\n")),
    Case("GST-W-0004", guest_list_findings, with_guests, add_guest("lock: backup\n")),
    Case("GST-I-0005", guest_list_findings, with_guests, add_guest("lock: backup\n", "pve02", unread=True)),
    Case("GST-W-0006", guest_list_findings, with_guests, listed_without_config),
    Case("GST-W-0007", guest_list_findings, with_guests, configs_unreadable),
    Case("GST-W-0008", guest_list_findings, with_guests, outdated_config),
    Case("GST-I-0009", guest_list_findings, with_guests, config_being_moved),
    Case("GST-W-0010", guest_list_findings, with_guests, guest_of_removed_node),
    Case("GST-I-0011", running_guest_findings, with_guests, lambda world: world.kill("pve03")),
    Case("GST-E-0012", guest_list_findings, with_guests, process_on_wrong_node),
    Case("GST-I-0013", guest_list_findings, with_guests, same_vmid_outside_cluster("name: mail01\n")),
    Case(
        "GST-E-0015",
        guest_list_findings,
        with_guests,
        same_vmid_outside_cluster("net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"),
    ),
    Case("GST-E-0020", vm_state_findings, with_guests, qemu_reports({100: "io-error"})),
    Case("GST-E-0021", vm_state_findings, with_guests, qemu_reports({100: {"status": "running", "frozen": True}})),
    Case("GST-E-0022", vm_state_findings, with_guests, qemu_reports({100: "internal-error"})),
    Case("GST-W-0023", vm_state_findings, with_guests, qemu_reports({100: "unresponsive"})),
    Case("GST-I-0024", vm_state_findings, with_guests, qemu_reports({100: "busy"})),
    Case("GST-W-0025", vm_state_findings, with_guests, failed_onboot_start),
    Case("GST-W-0026", vm_state_findings, with_ha_resources, lambda world: world["pve01"].vms.update({100: "stopped"})),
    Case(
        "GST-E-0048",
        lambda world: tuple(endangered_guest_findings(world.facts(GUESTS))),
        with_guests,
        lambda world: [add_import(node, 100) for node in world.nodes.values()],
    ),
    Case("HLD-W-0001", full_status_findings, RebuildWorld, lambda world: world.hold(100)),
    Case("HLD-W-0002", full_status_findings, owed_stage.make_plain_world, owed_stage.owe_start),
    Case("FOV-W-0040", full_status_findings, owed_stage.make_plain_world, rescue_stage.record_failover),
    Case("FOV-I-0041", recovery_findings, rescue_stage.world_with_ha_guest, rescue_stage.record_recovery_by_ha),
    Case(
        "FOV-I-0042", recovery_findings, rescue_stage.world_with_replicated_ha_guest, rescue_stage.record_recovery_by_ha
    ),
    Case("FOV-W-0044", night_findings, rescue_stage.world_with_replicated_ha_guest, rescue_stage.record_recovery_by_ha),
    Case(
        "FOV-I-0045",
        night_findings,
        rescue_stage.world_with_replicated_ha_guest,
        lambda world: world.pools.volume("pve02", "salvage-1794999700-vm-103-disk-0"),
    ),
    Case("FOV-W-0043", full_status_findings, rescue_stage.world_with_ha_guest, rescue_stage.suspend_failback),
    Case("HLD-W-0004", crash_findings, owed_stage.make_plain_world, rescue_stage.crash_with_running_guest),
    Case("HLD-W-0005", crash_findings, owed_stage.make_plain_world, rescue_stage.crash_with_unread_history),
    Case("HLD-W-0003", full_status_findings, owed_stage.make_plain_world, owed_stage.delete_held_guest),
)
