"""Cases for the findings of failovers, replication changes and the recovery drill."""

from __future__ import annotations

from collections.abc import Callable

from pvefleet.core.errors import UnreachableReason
from tests.core.findings.cases.case import Fault
from tests.core.findings.change_cases.case import command_case, kill, policy, set_on
from tests.support.drain_stage import make_drain_world
from tests.support.failover_world import SECONDS_SINCE_FAILURE, make_failover_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.state.replication import DAY
from tests.support.in_memory.world import World

FAILOVER = "guest.failover pve02"
DISK = "vm-100-disk-0"


def lost_guest(config: str = "", *, nodes: int = 3, **replica_ages: int) -> Callable[[], World]:
    """Return a builder for a cluster whose dead node pve02 has VM 100, by default with a recent replica on pve03."""

    def build() -> World:
        world = make_failover_world(nodes)
        world.guest(100, replica_ages or {"pve03": 60}, config)
        return world

    return build


def replica(**fields: int) -> Fault:
    return lambda world: world.pools.volume("pve03", DISK, **fields)


def recent_backup(world: World) -> None:
    world.backup_storages["pbs"], world.backup_clock = BackupStorage(), int(NOW)
    world.backup(100)


def without_crm(world: World) -> None:
    world.add("vm:100", "pve02")
    world.ha.manager_age = SECONDS_SINCE_FAILURE


def without_jobs(world: World) -> None:
    world.cfg = ""


def mention_pve02(world: World) -> None:
    world.node_mentions.append(("jobs.cfg", "vzdump: nightly", "node pve02"))


def unavailable_pool(world: World) -> None:
    world.pools.unavailable["pve01", "rpool"] = ""


def unreplicated_data(*, disable: bool) -> Callable[[], World]:
    """Return a builder for a cluster in which pve02 has newer data of VM 120, which was failed over to pve03."""

    def build() -> World:
        world = make_drain_world()
        world.job("120-0", "pve02", on="pve03", **({"disable": 1} if disable else {}))
        world.replicated(120, 0, 60, "pve02", "pve03")
        world.pools.volume("pve02", "vm-120-disk-0", written=2**20)
        return world

    return build


def add_local_vm(world: World) -> None:
    world.guest(200, {})


def add_running_local_vm(world: World) -> None:
    world.vm(200, "pve01", "scsi0: local-zfs:vm-200-disk-0,size=4G\n", status="running")


def give_one_node_three_votes(world: World) -> None:
    for node in world.nodes.values():
        for source in ("conf-local", "conf-cluster"):
            text = world.answer(node.name, source)[1]
            node.overrides[source] = (0, text.replace("quorum_votes: 1", "quorum_votes: 3", 1), "")


CASES = (
    command_case("FOV-E-0003", FAILOVER, lost_guest(), kill("pve01")),
    command_case("FOV-W-0010", FAILOVER, lost_guest(pve03=9 * DAY), policy(rpo_seconds=DAY)),
    command_case("FOV-W-0033", FAILOVER, lost_guest(pve03=9 * DAY), recent_backup),
    command_case("FOV-W-0011", FAILOVER, lost_guest(), replica(written=2**20)),
    command_case("FOV-W-0012", FAILOVER, lost_guest("onboot: 1\nmemory: 99999\n")),
    command_case("FOV-W-0013", FAILOVER, lost_guest("onboot: 1\nhostpci0: 0000:01:00.0\n")),
    command_case("FOV-W-0014", FAILOVER, lost_guest(), without_crm),
    command_case("FOV-I-0016", FAILOVER, lost_guest(), mention_pve02),
    command_case("FOV-W-0020", "guest.migrate 120 pve02", unreplicated_data(disable=True)),
    command_case("FOV-W-0021", FAILOVER, lost_guest(pve03=-300)),
    command_case("FOV-W-0022", FAILOVER, lost_guest(pve01=3600, pve03=60), set_on("pve03", memory=2**20)),
    command_case("FOV-I-0023", FAILOVER, lost_guest()),
    command_case("FOV-W-0024", FAILOVER, lost_guest(nodes=4), set_on("pve04", unreachable=UnreachableReason.TIMEOUT)),
    command_case("FOV-W-0025", FAILOVER, lost_guest("onboot: 1\nscsi1: nas:100/vm-100-disk-1.raw,size=4G\n")),
    command_case("FOV-W-0028", FAILOVER, lost_guest("onboot: 1\nhookscript: local:snippets/hook.pl\n")),
    command_case("FOV-W-0029", FAILOVER, lost_guest(), replica(locked=True)),
    command_case("FOV-W-0030", FAILOVER, lost_guest(pve01=30, pve03=60), unavailable_pool),
    command_case("FOV-W-0031", FAILOVER, lost_guest(), without_jobs),
    command_case("FOV-I-0032", FAILOVER, lost_guest("hugepages: 1024\n")),
    command_case("JOB-E-0005", "replication.enable 120-0", unreplicated_data(disable=True)),
    command_case("JOB-E-0008", "replication.delete 120-0", unreplicated_data(disable=False), kill("pve02")),
    command_case("JOB-E-0008", "replication.delete 100-0", lost_guest()),
    command_case("DRL-W-0009", "cluster.check", make_drain_world, add_running_local_vm),
    command_case("DRL-W-0010", "cluster.check", make_drain_world, give_one_node_three_votes),
    command_case("DRL-E-0001", "runbook.drill", make_drain_world, add_local_vm),
)
