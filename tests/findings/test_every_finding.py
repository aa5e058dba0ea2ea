"""Every finding that a report can have: a cluster that has not got it, the one thing that goes wrong, the finding.

What only changes raise (refusals of procedures, of edits of corosync.conf, of evidence) has tables of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import pytest

from pvefleet.alerts.stopped_runbooks import RunbookCopy, stopped_runbook_findings
from pvefleet.certificates.acme_checks import acme_report
from pvefleet.core.errors import ProcessingFailure, UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.core.release import VERSION
from pvefleet.drain.emergency.procedure import EmergencyShutdown
from pvefleet.drain.reboot_nodes import Reboot
from pvefleet.drain.shutdown_cluster import ShutdownCluster
from pvefleet.drain.shutdown_node import Shutdown
from pvefleet.engine.journal import Entry
from pvefleet.facts.acme import ACME
from pvefleet.facts.boot_records import TASKS_AFTER_RECENT_BOOT
from pvefleet.facts.ceph import CEPH
from pvefleet.facts.certificates import CERTIFICATES
from pvefleet.facts.cluster import assemble
from pvefleet.facts.database import DATABASE
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.health import HEALTH
from pvefleet.facts.held_run import RUNS
from pvefleet.facts.last_shutdown import LAST_SHUTDOWN
from pvefleet.facts.machine_states import MACHINE_STATES
from pvefleet.facts.next_boot import NEXT_BOOT
from pvefleet.facts.observation import NOT_KEPT
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.facts.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.room import ROOM
from pvefleet.facts.volumes import VOLUMES
from pvefleet.facts.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.guests.listing import guest_list
from pvefleet.guests.pending_imports import endangered_guest_findings
from pvefleet.guests.selector import parse
from pvefleet.ha.checks import ha_report
from pvefleet.ha.what_if import Scenario, simulate_scenario
from pvefleet.migration.ha_migrate import MigrateGuest
from pvefleet.replication.status_and_list import replication_report
from pvefleet.snapshots.listing import snapshot_list
from pvefleet.snapshots.orphans import find_orphans
from pvefleet.status.check import check_report
from pvefleet.status.compare import compare_report
from pvefleet.status.reports import STATUS_SECTIONS, status_report
from tests.support import boot_answers, disk_faults, host_network, kernel_faults, recorded_ceph
from tests.support.backup_world import backed_up, of_backups
from tests.support.certificates import AUTHORITY, NODE, shown
from tests.support.device import Device
from tests.support.drain_stage import DrainWorld, inhabited, with_ceph
from tests.support.fixes import objection
from tests.support.guest_world import Copy, GuestWorld
from tests.support.ha_world import HaWorld
from tests.support.host_storage import mount_share, with_share
from tests.support.interfaces import lay_links
from tests.support.machine_states import failed_start, machine_states_answer
from tests.support.node_restore_stage import RebuildWorld
from tests.support.pending_imports import add_import
from tests.support.power_loss import lose_power
from tests.support.reinstalled import reinstall, with_guests_on_pve02
from tests.support.replication_stage import copied
from tests.support.replication_world import DAY, HOUR, MINUTE, ReplicationWorld
from tests.support.restore_point_world import FAILED, of_restore_points, with_restore_point
from tests.support.scenarios.findings_every_finding import OF_CHANGES
from tests.support.world import NOW, World, WorldNode

AREAS = frozenset(
    """
    NOD QUO QDV COR LNK CFG CLU PMX CLK VER NAM SVC RUN CRT ACM PRE HAV REP GST SNP DRN CEP RBT SIT ARC OUT STO BKP
    DSK KRN TSK NET
    BOT HLD
    """.split()  # noqa: SIM905 - a table
)
"""Areas whose findings reports have."""


Spoil = Callable[[Any], object]


class CoverWorld(ReplicationWorld, HaWorld):
    """Guests, jobs and HA in one cluster."""


def of_status(world: World) -> Sequence[Finding]:
    return status_report(world.facts()).findings


def of_held_guests(world: World) -> Sequence[Finding]:
    return status_report(world.facts(*STATUS_SECTIONS)).findings


def of_a_file(world: World) -> Sequence[Finding]:
    """Of one that lacks some sources."""
    (node, *others), lacks = (look := world.look()).outcomes, getattr(world, "not_kept", ())
    kept = {name: one for name, one in node.value.answers.by_name.items() if name not in lacks}
    reading = replace(node.value, answers=replace(node.value.answers, by_name=kept, missing=NOT_KEPT))
    return status_report(assemble(replace(look, outcomes=(replace(node, value=reading), *others)))).findings


def of_status_with_a_bug(world: World) -> Sequence[Finding]:
    facts = world.facts()
    nodes = (replace(node, error=node.error and ProcessingFailure(node.name, "ValueError")) for node in facts.nodes)
    return status_report(replace(facts, nodes=tuple(nodes))).findings


def of_runbook_alerts(world: World) -> Sequence[Finding]:
    last = Entry(1, 5, "2026-11-21T03:21:04Z", "", "stuck" if world["pve02"].breaks_off else "done")
    return list(
        stopped_runbook_findings([RunbookCopy("run", "lost-node", "ops@desk", 5, last, 60)], has_open_run=False)
    )


def of_runs(world: World) -> Sequence[Finding]:
    return status_report(world.facts(RUNS)).findings


def of_check(world: World) -> Sequence[Finding]:
    return check_report(world.facts(GUESTS, HEALTH, CERTIFICATES)).findings


def of_check_with_ha(world: World) -> Sequence[Finding]:
    return check_report(world.facts(HEALTH, HA)).findings


def of_check_of_guests(world: CoverWorld) -> Sequence[Finding]:
    sections = (GUESTS, GUEST_CONFIGS, HA, REPLICATION, ROOM)
    return check_report(world.facts(*sections)).findings


def of_check_of_links(world: GuestWorld) -> Sequence[Finding]:
    return check_report(world.facts(GUESTS, GUEST_CONFIGS, PREFLIGHT)).findings


def of_check_of_storage(world: World) -> Sequence[Finding]:
    return check_report(world.facts(ROOM, CEPH)).findings


def of_host_storage(world: World) -> Sequence[Finding]:
    return check_report(world.facts(*STATUS_SECTIONS, GUEST_CONFIGS, ROOM)).findings


def of_acme(world: World) -> Sequence[Finding]:
    return acme_report(world.facts(ACME, CERTIFICATES)).findings


def of_compare(world: World) -> Sequence[Finding]:
    return compare_report(world.facts(DATABASE)).findings


def of_ha(world: HaWorld) -> Sequence[Finding]:
    return ha_report(world.ha_facts()).findings


def ceph_answers(source: Callable[..., DrainWorld], *state: str) -> Callable[[DrainWorld], None]:
    def install(world: DrainWorld) -> None:
        for name, node in source(*state).nodes.items():
            world[name].overrides |= node.overrides

    return install


def noout_left(world: DrainWorld) -> None:
    assert world.ceph is not None
    world.asks_ceph("pve01", ["osd", "set", "noout"])
    world.asks_ceph("pve01", ["config-key", "set", "pvefleet/noout", "node.shutdown pve03"])


def _with_pending_kernel(world: DrainWorld) -> DrainWorld:
    says("next-boot", "running 6.8.12-9-pve\ninstalled 6.14.8-2-pve\n")(world)
    return world


def of_reboot(world: DrainWorld) -> Sequence[Finding]:
    """Of a reboot from a machine that is called office."""
    reboot = Reboot(("pve02",), here="office")
    return tuple(reboot.findings(world.facts(*reboot.reads)))


def of_shutdown(world: DrainWorld) -> Sequence[Finding]:
    """Of one that is typed on a machine that is called office."""
    shutdown = Shutdown("pve02", here="office")
    return tuple(shutdown.findings(world.facts(*shutdown.reads)))


def of_update(world: DrainWorld) -> Sequence[Finding]:
    update = Reboot(("pve02",), update=True)
    return tuple(update.findings(world.facts(*update.reads)))


def of_next_boot(world: World) -> Sequence[Finding]:
    return status_report(world.facts(NEXT_BOOT)).findings


def of_site(world: DrainWorld) -> Sequence[Finding]:
    return tuple(ShutdownCluster().findings(world.facts(*ShutdownCluster.reads)))


def of_emergency(world: DrainWorld) -> Sequence[Finding]:
    return tuple(EmergencyShutdown().findings(world.facts(*EmergencyShutdown.reads)))


def of_auto_start(world: DrainWorld) -> Sequence[Finding]:
    return tuple(ShutdownCluster(auto_start=True).findings(world.facts(*ShutdownCluster.reads)))


def of_last_shutdown(world: World) -> Sequence[Finding]:
    return status_report(world.facts(LAST_SHUTDOWN)).findings


def was_shut_down(world: World) -> None:
    world["pve01"].overrides["last-shutdown"] = (0, "20261121-032104-0001 manual earlier-boot 0\n", "")


def with_agent() -> DrainWorld:
    world = inhabited()
    world["pve01"].overrides["agent"] = (0, f"{VERSION} 0\n", "")
    return world


def of_move(world: HaWorld) -> Sequence[Finding]:
    move = MigrateGuest("103", "pve01")
    return tuple(move.findings(world.facts(*move.reads)))


def of_what_if(world: CoverWorld) -> Sequence[Finding]:
    """What the loss of pve02 would do."""
    sections = (HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, ROOM)
    return simulate_scenario(world.facts(*sections), Scenario(lost=("pve02",))).findings


def of_replication(world: ReplicationWorld) -> Sequence[Finding]:
    sections = (HA,) if isinstance(world, HaWorld) else ()
    return replication_report(world.replication(*sections), rpo_seconds=3 * DAY).findings


def of_real_states(world: World) -> Sequence[Finding]:
    return status_report(world.facts(GUESTS, HA, MACHINE_STATES)).findings


def qemu_reports(vms: Any, **more: Any) -> Spoil:
    return lambda world: world["pve01"].overrides.update({"machine-states": machine_states_answer(vms, **more)})


def of_guests(world: GuestWorld) -> Sequence[Finding]:
    return guest_list(world.listing(), parse("@all")).findings


def of_what_runs(world: GuestWorld) -> Sequence[Finding]:
    return guest_list(world.listing(), parse("@all,-@stopped")).findings


def of_snapshots(world: GuestWorld) -> Sequence[Finding]:
    return snapshot_list(world.listing(states=False), parse("@all")).findings


def of_orphans(world: GuestWorld) -> Sequence[Finding]:
    sections = (REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES)
    return find_orphans(world.listing(*sections), parse("@all")).findings


@dataclass(frozen=True)
class Case:
    """One finding.

    Attributes:
        code: which.
        report: who tells it.
        build: a cluster without it.
        spoil: what goes wrong there.
    """

    code: str
    report: Callable[[Any], Sequence[Finding]]
    build: Callable[[], World]
    spoil: Spoil


# -- clusters that are well -------------------------------------------------------------------------------------------


def three() -> World:
    return World(3)


def two_and_a_device() -> World:
    world = World(2)
    world.device = Device()
    return world


def four_and_a_device() -> World:
    world = World(4)
    world.device = Device()
    return world


def two_with_guests() -> DrainWorld:
    """With a QDevice that votes."""
    world = inhabited(2)
    world.device = Device()
    return world


def two_under_ha() -> DrainWorld:
    world = inhabited()
    world.add("vm:110", "pve01")
    return world


def protected() -> CoverWorld:
    world = CoverWorld(3)
    world.vm(100, "pve02", "memory: 512\n", status="running")
    world.add("vm:100", "pve02")
    return world


def with_bridges() -> GuestWorld:
    world = GuestWorld(3)
    world.vm(100, "pve01", "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\nnet1: virtio=BC:24:11:00:00:02,bridge=vmbr1\n")
    lay_links(world, "vmbr0", "ens19")
    return world


def under_ha() -> HaWorld:
    world = HaWorld(3)
    world.add("vm:100", "pve01")
    world.add("ct:101", "pve02")
    return world


def replicated() -> ReplicationWorld:
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    return world


def covered() -> CoverWorld:
    world = CoverWorld(3)
    world.job("100-0", "pve02")
    return world


def guests() -> GuestWorld:
    world = GuestWorld(3)
    world.vm(100, "pve01", "memory: 64\n", status="running")
    world.ct(101, "pve03", "memory: 64\n", status="running")
    return world


# -- what goes wrong --------------------------------------------------------------------------------------------------


def unreached(reason: UnreachableReason) -> Spoil:
    return lambda world: setattr(world["pve02"], "unreachable", reason)


def is_(field: str, value: object) -> Spoil:
    return lambda world: setattr(world["pve02"], field, value)


def says(source: str, text: str, exit_: int = 0, err: str = "") -> Spoil:
    return lambda world: world["pve02"].overrides.update({source: (exit_, text, err)})


def storage(row: str) -> Spoil:
    return says("room-storages", f"Name Type Status Total Used Available %\n{row}\n")


def upgrade(step: str, *, removed: int = 0) -> Spoil:
    """An upgrade of pve02 would do this one thing."""
    counts = f"{1 - removed} upgraded, 0 newly installed, {removed} to remove and 0 not upgraded."
    return says("upgrade", f"{counts}\n{step}\n")


def device(**states: Any) -> Spoil:
    return lambda world: setattr(world, "device", Device(**states))


def no_device(world: World) -> None:
    world.device = None


def all_dead(world: World) -> None:
    for name in world.nodes:
        world.kill(name)


def both_others_dead(world: World) -> None:
    world.kill("pve02")
    world.kill("pve03")


def lowered(world: World) -> None:
    world.kill("pve03")
    world.expected = 2


def split_brain(world: World) -> None:
    world["pve02"].part = 1
    world.expected = 1


def another_ring(world: World) -> None:
    code, text, said = world.answer("pve02", "quorum")
    older = str(text).replace("Ring ID:          1.d", "Ring ID:          1.9")
    world["pve02"].overrides["quorum"] = (code, older, said)


def sshd_and_corosync_stopped(world: World) -> None:
    world["pve02"].unreachable, world["pve02"].corosync = UnreachableReason.REFUSED, "stopped"


def just_booted(world: World) -> None:
    world["pve02"].part, world["pve02"].uptime = 1, 30.0


def nobody_has_loaded_the_file(world: World) -> None:
    for node in world.nodes.values():
        node.config_version = 2


def run(quiet: int, header: str = '{"procedure": "cluster.restart-corosync"}') -> Spoil:
    lease = "lease 20261121-032104-0001\t1\tops@desk"
    return says("held-run", f"{lease}\nheader {header}\nsaid\nquiet {quiet}\n")


def another_cluster(world: World) -> None:
    other = World(3, name="other")
    for source in ("conf-local", "conf-cluster"):
        world["pve02"].overrides[source] = other.answer("pve02", source)  # type: ignore[assignment]


def a_smaller_nodelist(world: World) -> None:
    smaller = World(2)
    for node in world.nodes.values():
        for source in ("conf-local", "conf-cluster"):
            node.overrides[source] = smaller.answer("pve01", source)  # type: ignore[assignment]


def one_was_removed(world: World) -> None:
    """It has booted again, and sees itself alone; the others run with a nodelist without it."""
    world["pve03"].part = 1
    own = ("conf-local", "conf-cluster", "quorum", "links", "reach", "members")
    old = {source: world.answer("pve03", source) for source in own}
    world.alone.add("pve03")
    for node in world.inside:
        node.config_version = node.file_version = node.record_version = 4
    world["pve03"].overrides |= old  # type: ignore[arg-type]


def one_more_node(world: World) -> None:
    world.nodes["pve33"] = WorldNode("pve33", 33)
    world.listed.append("pve33")


def slow_timers(world: World) -> None:
    text = str(world.answer("pve01", "cmap")[1])
    slow = "runtime.config.totem.token (u32) = 20000\nruntime.config.totem.consensus (u32) = 24000\n"
    world["pve01"].overrides["cmap"] = (0, text + slow, "")


def knet(latency: int, mtu: int) -> Spoil:
    rows = (("connected", "u8", 1), ("down_count", "u32", 1), ("enabled", "u8", 1), ("latency_ave", "u32", latency))
    every = (*rows, ("latency_max", "u32", 2 * latency), ("mtu", "u32", mtu))
    return says("knet", "".join(f"stats.knet.node1.link0.{key} ({kind}) = {value}\n" for key, kind, value in every))


def failed_order(world: World) -> None:
    upid = "UPID:pve02:0000A1B2:0009FD5B:6B01211B:acmerenew::root@pam: 6B012127"
    says("acme", "setting acme: domains=a.example.com\naccount default https://ca.example.com\n")(world)
    says("acme-orders", f"{upid} validating challenge failed\n")(world)


def certificate(path: str, **said: str) -> Spoil:
    return says("certificates", shown(path, **said))


def agent(name: str, **values: str) -> Spoil:
    return lambda world: world.ha.agents[name].update(values)


def add(sid: str, where: str, **options: object) -> Spoil:
    return lambda world: world.add(sid, where, **options)


def written_alone(others: int, its: int) -> Spoil:
    """pve02 is cut off, and both sides write: up to which version?"""

    def part(world: World) -> None:
        world["pve02"].part = 1
        for node in world.nodes.values():
            node.wrote = [("its", its, int(NOW))] if node.name == "pve02" else [("ours", others, int(NOW))]

    return part


def silent(name: str, seconds: float) -> Spoil:
    return lambda world: world.ha.agent_ages.update({name: seconds})


def rule(guests_: str, nodes: str, **options: object) -> Spoil:
    return lambda world: world.node_affinity("rule", guests_, nodes, **options)


def fencing(seconds: float) -> Spoil:
    def die(world: HaWorld) -> None:
        world.ha.manager["service_status"]["ct:101"] |= {"state": "fence"}
        world.die("pve02", seconds=seconds, state="fence")

    return die


def a_long_migration(world: HaWorld) -> None:
    world.add("vm:200", "pve01", state="migrate", service={"target": "pve02"})
    upid = f"UPID:pve01:00000D2C:0003C0F2:{int(NOW) - HOUR:08X}:qmigrate:200:root@pam: 0\n"
    world["pve01"].overrides["ha-tasks"] = (0, upid, "")


def no_node_left(world: HaWorld) -> None:
    world.node_affinity("rule", "vm:100", "pve03", strict=True)
    world.add("vm:300", "pve03")
    world.maintenance("pve03", drained=False)


def groups_and_rules(world: HaWorld) -> None:
    world.group("g", "pve01")
    world.node_affinity("rule", "ct:101", "pve02")


def an_old_node(world: HaWorld) -> None:
    world["pve03"].version = "8.4.1"
    world.node_affinity("rule", "vm:100", "pve01")


def orders(world: HaWorld) -> None:
    world.ha.commands, world.ha.commands_age = "migrate vm:100 pve02\n", 40


def another_copy(world: HaWorld) -> None:
    world.copy("pve03").resources += "vm: 999\n\tstate started\n"


def job(id: str, target: str, **options: Any) -> Spoil:
    return lambda world: world.job(id, target, **options)


def removal(age: float) -> Spoil:
    def remove(world: ReplicationWorld) -> None:
        world.job("101-0", "pve02", remove_job="full")
        world.cfg_age = age

    return remove


def a_node_stands_still(world: ReplicationWorld) -> None:
    for vmid in range(110, 114):
        world.job(f"{vmid}-0", "pve03", on="pve02", synced=2 * HOUR)


def jobs_to_a_dead_node(world: ReplicationWorld) -> None:
    world.job("101-0", "pve03", synced=HOUR, tried=50 * MINUTE, fails=1, error="ssh failed")
    world.kill("pve03")


def jobs_of_a_dead_node(world: ReplicationWorld) -> None:
    world.job("101-0", "pve02", on="pve03")
    world.kill("pve03")


def its_node_was_installed_anew(world: ReplicationWorld) -> None:
    copied(world, 100, "pve02")


def jobs_of_an_unlisted_node(world: ReplicationWorld) -> None:
    world.job("101-0", "pve02", on="pve03")
    world.listed.remove("pve03")


def volumes(text: str) -> Spoil:
    return lambda world: world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n" + text)


def no_pmxcfs(world: World) -> None:
    for node in world.nodes.values():
        node.pmxcfs = "stopped"


def split(world: GuestWorld) -> Copy:
    """Cut pve03 off with a copy of its own, which is returned."""
    world["pve03"].part = 1
    return world.own.setdefault("pve03", Copy(dict(world.shared.confs)))


def disputed(world: GuestWorld) -> None:
    split(world)
    world.shared.confs[("pve01", "lxc", 101)] = world.shared.confs.pop(("pve03", "lxc", 101))


def twice(world: GuestWorld) -> None:
    disputed(world)
    world["pve01"].containers[101] = "running"


def ghost(world: GuestWorld) -> None:
    world["pve02"].ghosts.add(100)
    world["pve01"].vms[100] = "stopped"


def behind(world: GuestWorld) -> None:
    split(world)
    world.shared.confs[("pve03", "lxc", 101)] = "hostname: ct101\nmemory: 128\n"


def moving(world: GuestWorld) -> None:
    moved = Copy(dict(world.shared.confs))
    moved.confs[("pve02", "qemu", 100)] = moved.confs.pop(("pve01", "qemu", 100))
    world.own["pve02"] = moved


def listed_without_a_file(world: GuestWorld) -> None:
    for node in world.nodes.values():
        listing = '{"version": 2, "ids": {"105": {"node": "pve02", "type": "lxc", "version": 1}}}'
        node.overrides["vmlist"] = (0, listing, "")


def nobody_could_read(world: GuestWorld) -> None:
    world["pve01"].unreachable = world["pve02"].unreachable = UnreachableReason.TIMEOUT
    world["pve03"].overrides["guest-configs-all"] = (124, "", "")


def of_a_removed_node(world: GuestWorld) -> None:
    world.shared.confs[("pve09", "qemu", 109)] = "name: old\n"


def outside(text: str) -> Spoil:
    def make(world: GuestWorld) -> None:
        world.shared.confs[("pve01", "qemu", 102)] = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"
        world["pve01"].vms[102] = "stopped"
        world.newcomer("pve04").vms[100] = "running"
        world.own["pve04"] = Copy({("pve04", "qemu", 100): text})

    return make


def disarmed(world: HaWorld) -> None:
    world.ha.manager["disarm"] = {"state": "disarmed", "mode": "freeze"}


def guest(text: str, node: str = "pve01", *, unread: bool = False) -> Spoil:
    def make(world: GuestWorld) -> None:
        (world.ct if "vzdump" in text else world.vm)(110, node, text)
        if unread:
            world[node].unreachable = UnreachableReason.TIMEOUT

    return make


def with_a_device_of_its_node(world: DrainWorld) -> None:
    world.vm(105, "pve02", "hostpci0: 0000:01:00.0\n", status="running")


def with_a_suspended_rule(world: HaWorld) -> None:
    world.ha.rules = "node-affinity: pin\n\tnodes pve02\n\tresources vm:100\n\tdisable 1\n"
    world.ha.rules += "\tcomment [suspended by pvefleet for pve02]\n"


def among_guests(affinity: str) -> Spoil:
    return lambda world: world.resource_affinity("two", affinity, "vm:103,vm:110")


def unanswered(world: GuestWorld) -> None:
    world.holdings["pve01"] = {("nas", "nfs"): None}


def snapshot(name: str, more: str = "", at: float = NOW - HOUR) -> str:
    return f"\n[{name}]\ncores: 1\n{more}snaptime: {int(at)}\n"


def recovered_from_pve03(world: ReplicationWorld) -> None:
    world.kill("pve03")
    world.job("102-0", "pve01", on="pve01", source="pve03")


def overloaded(world: World) -> None:
    world["pve02"].load = "2 37.77 36 99.10 0.00"
    world["pve02"].delays = {"pmxcfs": 999.0}


def of_check_after_boot(world: World) -> Sequence[Finding]:
    return check_report(world.facts(TASKS_AFTER_RECENT_BOOT)).findings


CASES = (
    *(Case(code, host_network.of_network, GuestWorld, fault) for code, fault in host_network.FAULTS.items()),
    Case("NOD-I-0016", of_check_after_boot, three, lose_power),
    Case("NOD-W-0015", of_status, three, overloaded),
    Case("REP-W-0027", of_replication, replicated, recovered_from_pve03),
    Case("NOD-E-0001", of_status, three, lambda world: world.kill("pve02")),
    Case("NOD-W-0002", of_status, three, unreached(UnreachableReason.TIMEOUT)),
    Case("NOD-E-0003", of_status, three, unreached(UnreachableReason.HOST_KEY_CHANGED)),
    Case("NOD-W-0004", of_status, three, unreached(UnreachableReason.HOST_KEY_UNKNOWN)),
    Case("NOD-W-0005", of_status, three, unreached(UnreachableReason.AUTH_REJECTED)),
    Case("NOD-W-0006", of_status, three, unreached(UnreachableReason.AUTH_TIMEOUT)),
    Case("NOD-W-0007", of_status, three, unreached(UnreachableReason.KEY_FILE)),
    Case("NOD-W-0008", of_status, three, unreached(UnreachableReason.GATEWAY)),
    Case("NOD-W-0020", of_status_with_a_bug, three, is_("breaks_off", True)),
    Case("NOD-W-0009", of_status, three, is_("breaks_off", True)),
    Case("NOD-W-0010", of_status, three, all_dead),
    Case("NOD-E-0011", of_status, three, is_("hostname", "pve07")),
    Case("NOD-E-0012", of_status, three, sshd_and_corosync_stopped),
    Case("NOD-W-0013", of_status, three, is_("uid", 1000)),
    Case("NOD-W-0014", of_check, three, says("host-key", "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n")),
    Case("QUO-E-0001", of_status, three, both_others_dead),
    Case("QUO-E-0002", of_status, three, is_("part", 1)),
    Case("QUO-W-0003", of_status, three, lowered),
    Case("QUO-W-0004", of_status, three, another_ring),
    Case("QUO-W-0005", of_status, three, just_booted),
    Case("QUO-E-0006", of_status, three, split_brain),
    Case("QDV-W-0001", of_status, two_and_a_device, device(states={"pve02": "Connecting"})),
    Case("QDV-W-0002", of_status, two_and_a_device, device(states={"pve02": "stopped"})),
    Case("QDV-W-0003", of_status, two_and_a_device, device(voteless={"pve02"})),
    Case("COR-E-0001", of_status, three, is_("corosync", "stopped")),
    Case("COR-E-0002", of_status, three, is_("corosync", "frozen")),
    Case("LNK-W-0001", of_status, three, lambda world: world.cut.add(("pve02", 1))),
    Case("LNK-W-0002", of_check, three, says("corosync-log", "[KNET  ] link: host: 1 link: 0 is down\n")),
    Case("LNK-W-0003", of_check, three, knet(9000, 1397)),
    Case("LNK-W-0004", of_check, three, knet(300, 469)),
    Case("LNK-W-0005", of_check, three, says("corosync-log", "[TOTEM ] Retransmit List: 1f 20\n")),
    Case("CFG-E-0001", of_status, three, is_("config_version", 2)),
    Case("CFG-W-0002", of_status, three, nobody_has_loaded_the_file),
    Case("CFG-W-0003", of_status, three, is_("record_version", 4)),
    Case("CFG-E-0004", of_status, three, another_cluster),
    Case("CFG-W-0005", of_status, three, lambda world: world.listed.remove("pve03")),
    Case("CFG-W-0006", of_status, three, a_smaller_nodelist),
    Case("CFG-E-0007", of_check, three, says("conf-test", "", 8, "parser error: Missing closing brace")),
    Case("CFG-E-0008", of_check, three, says("authkey", "b" * 64 + "  /etc/corosync/authkey\n")),
    Case("CFG-E-0009", of_status, three, one_was_removed),
    Case("CFG-W-0010", of_status, three, lambda world: world.left.append("pve04")),
    Case("CLU-W-0001", of_status, three, is_("corosync", "absent")),
    Case("CLU-E-0002", of_status, with_guests_on_pve02, reinstall),
    Case("PMX-E-0001", of_status, three, is_("pmxcfs", "stopped")),
    Case("PMX-E-0002", of_status, three, is_("pmxcfs", "hung")),
    Case("PMX-W-0003", of_status, three, is_("pmxcfs", "read-only")),
    Case("PMX-W-0004", of_status, three, lambda world: world.apart.add("pve02")),
    Case("PMX-E-0005", of_compare, three, written_alone(20, 30)),
    Case("PMX-W-0006", of_compare, three, written_alone(30, 20)),
    Case("CLK-W-0001", of_status, three, is_("clock", 4.0)),
    Case("CLK-W-0002", of_check, three, says("ntp", "no\n")),
    Case("VER-W-0001", of_status, three, is_("version", "9.1.2")),
    Case("VER-W-0002", of_check, three, says("corosync-version", "Corosync Cluster Engine, version '3.1.7'\n")),
    Case("NAM-W-0001", of_check, three, says("names", "pve02 127.0.1.1 10.77.0.2\n")),
    Case("NAM-W-0002", of_check, three, says("names", "pve02 10.77.0.2\npve01 192.0.2.9\n")),
    Case("SVC-W-0003", of_host_storage, three, says("statistics", "started 1\nstarted 1\n")),
    Case("SVC-W-0001", of_check, three, says("units", "active\n" * 6 + "inactive\n")),
    Case(
        "SVC-I-0002",
        of_check_with_ha,
        lambda: HaWorld(3),
        says("units", "active\n" * 3 + "inactive\n" + "active\n" * 3),
    ),
    Case("RUN-W-0001", of_runs, three, run(7200)),
    Case("RUN-I-0002", of_runs, three, run(3)),
    Case("RUN-W-0004", of_runbook_alerts, three, is_("breaks_off", True)),
    Case("RUN-W-0003", of_runs, three, run(7200, header="")),
    Case("CRT-W-0001", of_check, three, certificate(NODE, ends="Nov 29 00:00:00 2026 GMT")),
    Case("CRT-E-0002", of_check, three, certificate(NODE, ends="Nov 20 00:00:00 2026 GMT")),
    Case("CRT-W-0003", of_check, three, says("certificates", "missing=/etc/pve/local/pve-ssl.pem\n")),
    Case("CRT-W-0004", of_check, three, certificate(AUTHORITY, ends="Jan  5 00:00:00 2027 GMT")),
    Case("CRT-W-0005", of_check, three, certificate(NODE, mark="CD")),
    Case("CRT-W-0008", of_check, three, says("key-pairs", "node missing pve-ssl.pem pve-ssl.key\n")),
    Case("CRT-W-0006", of_check, three, says("certificate-signed", "no\n")),
    Case("ACM-W-0002", of_acme, three, says("acme", "setting acme: account=gone,domains=a.example.com\n")),
    Case("ACM-W-0003", of_acme, three, failed_order),
    Case("CRT-W-0007", of_check, three, says("certificate-served", "")),
    Case("PRE-I-0001", of_check, three, says("key-files", ".ssh/authorized_keys .ssh/authorized_keys2\n")),
    Case("ARC-W-0001", of_check, two_and_a_device, no_device),
    Case("ARC-W-0002", of_check, four_and_a_device, no_device),
    Case("ARC-W-0003", of_check, three, lambda world: setattr(world, "links", 1)),
    Case("ARC-W-0004", of_check, three, device()),
    Case("ARC-I-0005", of_check, lambda: World(32), one_more_node),
    Case("ARC-W-0006", of_check, three, slow_timers),
    Case("ARC-I-0007", of_check_of_links, with_bridges, lambda world: lay_links(world, "vmbr0", "vmbr1")),
    Case("OUT-E-0001", of_status, three, says("quorum", "Quorum-Informationen\n")),
    Case("OUT-W-0002", of_status, three, says("pveversion", "", 1, "boom")),
    Case("HAV-E-0001", of_ha, under_ha, lambda world: setattr(world.ha, "manager_age", 45)),
    Case("HAV-E-0002", of_ha, under_ha, silent("pve02", 45)),
    Case("HAV-E-0003", of_ha, under_ha, add("vm:200", "pve01", state="error")),
    Case("HAV-E-0004", of_ha, under_ha, add("vm:200", "pve01", state="recovery")),
    Case("HAV-E-0005", of_ha, under_ha, fencing(300)),
    Case("HAV-E-0006", of_ha, under_ha, is_("part", 1)),
    Case("HAV-E-0007", of_ha, under_ha, agent("pve02", state="lost_agent_lock")),
    Case("HAV-W-0008", of_ha, under_ha, disarmed),
    Case("HAV-W-0009", of_ha, under_ha, lambda world: world.maintenance("pve03")),
    Case("HAV-W-0010", of_ha, under_ha, agent("pve02", mode="restart")),
    Case("HAV-W-0011", of_ha, under_ha, add("vm:200", "pve01", state="freeze")),
    Case("HAV-W-0012", of_ha, under_ha, fencing(70)),
    Case("HAV-W-0013", of_ha, under_ha, a_long_migration),
    Case("HAV-W-0014", of_ha, under_ha, add("vm:200", "pve01", exists=False)),
    Case("HAV-W-0015", of_ha, under_ha, add("vm:200", "pve01", on="pve03")),
    Case("HAV-W-0016", of_ha, under_ha, rule("vm:100", "pve03", strict=True)),
    Case("HAV-W-0017", of_ha, under_ha, rule("vm:100", "pve01,pve09")),
    Case("HAV-W-0018", of_ha, under_ha, rule("vm:100,vm:555", "pve01")),
    Case("HAV-W-0019", of_ha, under_ha, lambda world: world.resource_affinity("rule", "positive", "vm:100")),
    Case("HAV-W-0020", of_ha, under_ha, no_node_left),
    Case("HAV-W-0021", of_ha, under_ha, groups_and_rules),
    Case("HAV-W-0022", of_ha, under_ha, lambda world: world.group("g", "pve01")),
    Case("HAV-W-0023", of_ha, under_ha, an_old_node),
    Case("HAV-W-0024", of_ha, under_ha, add("vm:200", "pve01", group="gone")),
    Case("HAV-W-0025", of_ha, under_ha, orders),
    Case("HAV-W-0026", of_ha, under_ha, silent("pve02", -10)),
    Case("HAV-W-0027", of_ha, under_ha, says("ha-units", "inactive\nactive\nactive\n", 3)),
    Case("HAV-W-0028", of_ha, under_ha, lambda world: world.armed.discard("pve02")),
    Case("HAV-W-0029", of_ha, under_ha, another_copy),
    Case("HAV-W-0030", of_ha, under_ha, silent("pve03", 45)),
    Case("HAV-I-0031", of_ha, under_ha, add("vm:200", "pve01", state=None, wanted="ignored")),
    Case("HAV-I-0032", of_ha, under_ha, lambda world: setattr(world.ha, "fence", True)),
    Case("HAV-W-0034", of_check_of_guests, protected, lambda world: world.vm(100, "pve02", "hostpci0: 0000:01:00.0\n")),
    Case("HAV-W-0038", of_what_if, protected, rule("vm:100", "pve02", strict=True)),
    Case(
        "HAV-W-0039", of_what_if, protected, lambda world: world.vm(100, "pve02", "memory: 99999\n", status="running")
    ),
    Case(
        "HAV-W-0041", of_check_of_guests, protected, says("ha-watchdog", "armed\nSoftware Watchdog\nmodule iTCO_wdt\n")
    ),
    Case("HAV-E-0040", of_what_if, protected, lambda world: world.die("pve03")),
    Case("REP-E-0001", of_replication, replicated, job("101-0", "pve02", tried=60, fails=3, error="disk full")),
    Case("REP-W-0002", of_replication, replicated, job("101-0", "pve02", tried=60, fails=1, error="disk full")),
    Case("REP-W-0003", of_replication, replicated, job("101-0", "pve02", synced=HOUR)),
    Case("REP-W-0004", of_replication, replicated, job("101-0", "pve02", synced=None)),
    Case("REP-W-0005", of_replication, replicated, job("101-0", "pve02", disable=True)),
    Case("REP-W-0006", of_replication, replicated, removal(20 * MINUTE)),
    Case("REP-E-0007", of_replication, replicated, job("101-0", "pve09")),
    Case("REP-W-0008", of_replication, replicated, job("101-0", "pve02", exists=False)),
    Case("REP-W-0009", of_replication, replicated, job("101-0", "pve02", on="pve02", source="pve01", synced=None)),
    Case("REP-W-0010", of_replication, replicated, job("101-0", "pve02", source=None)),
    Case("REP-W-0011", of_replication, replicated, lambda world: world.cfgs.update(pve03="")),
    Case("REP-W-0012", of_replication, replicated, job("101-0", "pve02", schedule="sat 22:00", synced=4 * DAY)),
    Case("REP-W-0013", of_replication, replicated, a_node_stands_still),
    Case("REP-I-0014", of_replication, replicated, jobs_to_a_dead_node),
    Case("REP-I-0015", of_replication, replicated, jobs_of_a_dead_node),
    Case("REP-I-0016", of_replication, replicated, job("101-0", "pve02", schedule="mon..fri 22")),
    Case("REP-I-0017", of_replication, replicated, removal(2 * MINUTE)),
    Case("REP-W-0018", of_replication, replicated, volumes("scsi1: local-zfs:vm-100-disk-1,replicate=0\n")),
    Case("REP-I-0019", of_replication, replicated, lambda w: w.vm(105, "pve02", "scsi0: local-zfs:vm-105-disk-0\n")),
    Case("REP-W-0020", of_replication, covered, add("vm:100", "pve01")),
    Case("REP-W-0021", of_replication, replicated, job("101-0", "pve02", synced=-HOUR)),
    Case("REP-W-0022", of_replication, replicated, no_pmxcfs),
    Case("REP-W-0023", of_replication, replicated, jobs_of_an_unlisted_node),
    Case("REP-E-0024", of_replication, replicated, volumes("scsi1: local-lvm:vm-100-disk-0\n")),
    Case("REP-E-0025", of_replication, replicated, job("101-0", "pve02", schedule="sat 22:00", synced=7 * DAY)),
    Case("REP-E-0026", of_replication, replicated, its_node_was_installed_anew),
    Case("DRN-E-0001", of_reboot, inhabited, with_a_device_of_its_node),
    Case("DRN-W-0010", of_ha, under_ha, with_a_suspended_rule),
    Case("DRN-E-0002", of_reboot, inhabited, disarmed),
    Case("DRN-W-0003", of_reboot, two_with_guests, lambda world: world.device.states.update(pve01="stopped")),
    Case("DRN-W-0004", of_reboot, with_ceph, lambda w: w["pve02"].overrides.update({"ceph-stop-osds": (124, "", "")})),
    Case("DRN-E-0005", of_shutdown, inhabited, lambda world: setattr(world["pve02"], "hostname", "office")),
    Case("DRN-I-0006", of_move, two_under_ha, among_guests("positive")),
    Case("DRN-E-0007", of_move, two_under_ha, among_guests("negative")),
    Case("DRN-W-0008", of_move, inhabited, lambda world: world.node_affinity("home", "vm:103", "pve02", strict=True)),
    Case("DRN-W-0009", of_move, inhabited, lambda w: w.vm(103, "pve02", "hostpci0: 01:00.0\n", status="running")),
    Case("OUT-W-0003", of_a_file, three, lambda world: setattr(world, "not_kept", ("members",))),
    Case("CEP-E-0001", of_reboot, with_ceph, lambda world: setattr(world.ceph, "min_size", 3)),
    Case("CEP-W-0002", of_reboot, with_ceph, noout_left),
    Case("CEP-W-0003", of_check_of_storage, with_ceph, lambda world: world.ceph.down.append(1)),
    Case("CEP-W-0004", of_check_of_storage, with_ceph, lambda world: world.kill("pve03")),
    Case("CEP-W-0005", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.recorded, "nearfull")),
    Case("CEP-E-0006", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.without_quorum)),
    Case("CEP-W-0007", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.recorded, "mon-down")),
    Case("CEP-W-0008", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.recorded, "mgr-down")),
    Case("CEP-E-0009", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.recorded, "size1-osd-lost")),
    Case("CEP-E-0010", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.recorded, "inconsistent")),
    Case("CEP-E-0011", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.with_other_error)),
    Case("CEP-E-0012", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.recorded, "full")),
    Case("CEP-W-0013", of_check_of_storage, with_ceph, ceph_answers(recorded_ceph.degraded_with_all_osds_up)),
    Case("CEP-W-0014", of_reboot, with_ceph, ceph_answers(recorded_ceph.recorded, "inconsistent")),
    Case("CEP-W-0015", of_reboot, with_ceph, ceph_answers(recorded_ceph.recorded, "size2-min1")),
    Case("CEP-W-0016", of_check_of_storage, with_ceph, lambda world: world.ceph.mons.clear()),
    Case("STO-W-0001", of_check_of_storage, three, storage("tank zfspool active 1000 960 40 96.00%")),
    Case("STO-E-0003", of_host_storage, three, says("mounts", "mount 28 1 8:2 / / ro - ext4 /dev/sda2 ro\n")),
    Case("STO-E-0004", of_host_storage, with_share, lambda world: mount_share(world["pve02"])),
    Case("STO-W-0005", of_host_storage, three, lambda world: mount_share(world["pve02"], directory="/mnt/media")),
    Case("STO-W-0006", of_host_storage, with_share, says("room-storages", "", 124)),
    Case("STO-W-0002", of_check_of_storage, three, storage("nas nfs inactive 0 0 0 0.00%")),
    *(Case(code, boot_answers.boot_findings, guests, cause) for code, cause in boot_answers.CAUSES.items()),
    Case("RBT-I-0001", of_next_boot, three, says("next-boot", "running 6.8.12-9-pve\ninstalled 6.14.8-2-pve\n")),
    Case("RBT-I-0002", of_reboot, inhabited, lambda world: setattr(world["pve02"], "hostname", "office")),
    Case("RBT-E-0003", of_update, inhabited, upgrade("Remv proxmox-ve [9.1.0]", removed=1)),
    Case("RBT-E-0004", of_update, inhabited, upgrade("Inst pve-manager [8.4.14] (9.0.10 Proxmox:stable [all])")),
    Case("RBT-E-0005", of_update, inhabited, says("packages", "half dpkg\n")),
    Case("RBT-E-0006", of_update, inhabited, says("upgrade", "E: Unmet dependencies.\n")),
    Case("RBT-I-0007", of_update, inhabited, upgrade("Remv libfoo1 [1.0]", removed=1)),
    Case(
        "RBT-I-0008", of_reboot, lambda: _with_pending_kernel(inhabited()), says("next-boot", "running 6.14.8-2-pve\n")
    ),
    Case("SIT-W-0001", of_site, inhabited, lambda world: world.kill("pve03")),
    Case("SIT-E-0002", of_site, inhabited, lambda world: world.task("pve02", "vzdump", 101)),
    Case("SIT-E-0003", of_site, inhabited, lambda world: world.vm(105, "pve02", "lock: backup\n", status="running")),
    Case("SIT-W-0004", of_site, inhabited, lambda world: world.add("vm:105", "pve02", state="error")),
    Case("SIT-E-0005", of_site, inhabited, disarmed),
    Case("SIT-E-0020", of_last_shutdown, inhabited, was_shut_down),
    Case("SIT-W-0021", of_auto_start, with_agent, lambda world: world["pve01"].overrides.pop("agent")),
    Case("SIT-W-0007", of_site, with_ceph, lambda world: world.ceph.down.append(1)),
    Case("SIT-W-0008", of_emergency, inhabited, lambda world: world.kill("pve03")),
    Case("SIT-W-0009", of_emergency, inhabited, lambda world: setattr(world["pve02"], "part", 1)),
    Case("SIT-W-0010", of_emergency, inhabited, run(0)),
    Case("SIT-W-0011", of_emergency, inhabited, lambda world: world.task("pve02", "vzdump", 101)),
    *(Case(code, disk_faults.check, disk_faults.host_with_disks, spoil) for code, spoil in disk_faults.FAULTS.items()),
    *(Case(code, kernel_faults.check, kernel_faults.busy_host, spoil) for code, spoil in kernel_faults.FAULTS.items()),
    Case("GST-E-0001", of_guests, guests, disputed),
    Case("GST-E-0002", of_guests, guests, twice),
    Case("GST-E-0012", of_guests, guests, ghost),
    Case(
        "GST-E-0048",
        lambda world: tuple(endangered_guest_findings(world.facts(GUESTS))),
        guests,
        lambda world: [add_import(node, 100) for node in world.nodes.values()],
    ),
    Case("GST-W-0003", of_guests, guests, guest("this is no option\n")),
    Case("GST-W-0004", of_guests, guests, guest("lock: backup\n")),
    Case("GST-I-0005", of_guests, guests, guest("lock: backup\n", "pve02", unread=True)),
    Case("GST-W-0006", of_guests, guests, listed_without_a_file),
    Case("GST-W-0007", of_guests, guests, nobody_could_read),
    Case("GST-W-0008", of_guests, guests, behind),
    Case("GST-I-0009", of_guests, guests, moving),
    Case("GST-W-0010", of_guests, guests, of_a_removed_node),
    Case("GST-I-0013", of_guests, guests, outside("name: mail01\n")),
    Case("GST-E-0015", of_guests, guests, outside("net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n")),
    Case("GST-E-0020", of_real_states, guests, qemu_reports({100: "io-error"})),
    Case("GST-E-0021", of_real_states, guests, qemu_reports({100: {"status": "running", "frozen": True}})),
    Case("GST-E-0022", of_real_states, guests, qemu_reports({100: "internal-error"})),
    Case("GST-W-0023", of_real_states, guests, qemu_reports({100: "unresponsive"})),
    Case("GST-I-0024", of_real_states, guests, qemu_reports({100: "busy"})),
    Case("GST-W-0025", of_real_states, guests, qemu_reports({}, failed_starts=[failed_start(102, "no such volume")])),
    Case("GST-W-0026", of_real_states, under_ha, lambda world: world["pve01"].vms.update({100: "stopped"})),
    Case("GST-I-0011", of_what_runs, guests, lambda world: world.kill("pve03")),
    Case("SNP-W-0001", of_snapshots, guests, guest(snapshot("s1", "snapstate: delete\n"))),
    Case("SNP-I-0002", of_snapshots, guests, guest(snapshot("s1", "snapstate: delete\n"), "pve02", unread=True)),
    Case("SNP-W-0003", of_snapshots, guests, guest("parent: lost\n")),
    Case("SNP-W-0004", of_snapshots, guests, guest(snapshot("vzdump"))),
    Case("SNP-W-0006", of_orphans, ReplicationWorld, unanswered),
    Case("SNP-I-0005", of_snapshots, guests, guest(snapshot("s1", at=NOW + 30 * DAY))),
    Case("SNP-I-0007", of_backups(), backed_up, lambda world: world.snapshots(100, 11)),
    Case("SNP-W-0008", of_backups(max_snapshots=2), backed_up, lambda world: world.snapshots(100, 3)),
    Case("SNP-I-0009", of_backups(max_snapshots_exempt="vm100"), backed_up, lambda w: w.vm(100, "pve01", name="a")),
    Case("BKP-I-0001", of_backups(), backed_up, lambda world: world.jobs.clear()),
    Case("BKP-W-0002", of_backups(backup_rpo_seconds=DAY), backed_up, lambda world: world.jobs.clear()),
    Case("BKP-I-0003", of_backups(), backed_up, lambda world: world.backups.clear()),
    Case("BKP-W-0004", of_backups(backup_rpo_seconds=DAY), backed_up, lambda world: world.backups.clear()),
    Case("BKP-I-0005", of_backups(), backed_up, lambda world: world.attempt("pve01", 100, "no space")),
    Case("BKP-W-0006", of_backups(backup_rpo_seconds=DAY), backed_up, lambda w: w.attempt("pve01", 100, "no space")),
    Case("BKP-I-0007", of_backups(), backed_up, lambda world: world.hung.add("pbs")),
    Case("BKP-W-0008", of_backups(backup_rpo_seconds=DAY), backed_up, lambda world: world.hung.add("pbs")),
    Case("BKP-W-0010", of_backups(), backed_up, lambda world: world.encrypt("pbs", "a")),
    Case("BKP-W-0020", of_restore_points, with_restore_point, lambda world: world.offline.add(("pve02", "local"))),
    Case("BKP-W-0021", of_restore_points, with_restore_point, lambda world: world.add_backup("pbs", 100, encrypted=1)),
    Case("BKP-W-0022", of_restore_points, with_restore_point, lambda w: w.add_backup("pbs", 100, verification=FAILED)),
    Case("BKP-I-0023", of_restore_points, with_restore_point, lambda world: world.disabled_storages.append("usb")),
    Case("HLD-W-0001", of_held_guests, RebuildWorld, lambda world: world.hold(100)),
    Case("BKP-I-0009", of_backups(backup_exempt="vm100"), backed_up, lambda world: world.vm(100, "pve01", name="a")),
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.code)
def test_a_finding_is_there_with_its_cause_and_not_without(case: Case) -> None:
    world = case.build()
    before = case.report(world)
    case.spoil(world)
    after = [one for one in case.report(world) if one.code == case.code]

    assert case.code not in {one.code for one in before}
    assert after
    for one in after:
        assert one.subject
        assert one.message
        assert objection(one) == ""


def test_every_finding_of_a_report_has_its_case() -> None:
    reported = {kind for kind in CATALOGUE if kind.partition("-")[0] in AREAS}
    cases = [case.code for case in CASES]

    assert sorted(reported - set(cases) - OF_CHANGES) == []
    assert sorted(set(cases) - reported) == []
    assert len(cases) == len(set(cases))
