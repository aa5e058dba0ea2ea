"""Cases for the findings about replication."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.facts.pve.ha import HA
from pvefleet.features.replication.status import replication_report
from tests.core.findings.cases.case import Case, Fault
from tests.core.findings.cases.common import add_resource
from tests.support.in_memory.state.replication import DAY, HOUR, MINUTE
from tests.support.in_memory.world import World, make_storage_world


def replication_findings(world: World) -> Sequence[Finding]:
    return replication_report(world.replication(HA), rpo_seconds=3 * DAY).findings


def with_replication_job() -> World:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    return world


def ha_cluster_with_replication_job() -> World:
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    return world


def add_job(id: str, target: str, **options: Any) -> Fault:
    return lambda world: world.job(id, target, **options)


def pending_removal(age: float) -> Fault:
    def remove(world: World) -> None:
        world.job("101-0", "pve02", remove_job="full")
        world.cfg_age = age

    return remove


def stalled_scheduler(world: World) -> None:
    for vmid in range(110, 114):
        world.job(f"{vmid}-0", "pve03", on="pve02", synced=2 * HOUR)


def jobs_to_a_dead_node(world: World) -> None:
    world.job("101-0", "pve03", synced=HOUR, tried=50 * MINUTE, fails=1, error="ssh failed")
    world.kill("pve03")


def jobs_of_a_dead_node(world: World) -> None:
    world.job("101-0", "pve02", on="pve03")
    world.kill("pve03")


def only_replica_has_volumes(world: World) -> None:
    world.add_replicas(100, "pve02")


def jobs_of_an_unlisted_node(world: World) -> None:
    world.job("101-0", "pve02", on="pve03")
    world.listed.remove("pve03")


def extra_disk(text: str) -> Fault:
    return lambda world: world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0\n" + text)


def stop_pmxcfs_everywhere(world: World) -> None:
    for node in world.nodes.values():
        node.pmxcfs = "stopped"


def recovered_from_pve03(world: World) -> None:
    world.kill("pve03")
    world.job("102-0", "pve01", on="pve01", source="pve03")


def add_third_party_disk(world: World) -> None:
    world.storage_cfg += "\nvendor: array\n\tcontent images\n"
    world.vm(100, "pve01", "scsi0: local-zfs:vm-100-disk-0,size=4G\nscsi1: array:vm-100-disk-0,size=4G\n")


CASES = (
    Case("STO-I-0009", replication_findings, with_replication_job, add_third_party_disk),
    Case(
        "REP-E-0001",
        replication_findings,
        with_replication_job,
        add_job("101-0", "pve02", tried=60, fails=3, error="disk full"),
    ),
    Case(
        "REP-W-0002",
        replication_findings,
        with_replication_job,
        add_job("101-0", "pve02", tried=60, fails=1, error="disk full"),
    ),
    Case("REP-W-0003", replication_findings, with_replication_job, add_job("101-0", "pve02", synced=HOUR)),
    Case("REP-W-0004", replication_findings, with_replication_job, add_job("101-0", "pve02", synced=None)),
    Case("REP-W-0005", replication_findings, with_replication_job, add_job("101-0", "pve02", disable=True)),
    Case("REP-W-0006", replication_findings, with_replication_job, pending_removal(20 * MINUTE)),
    Case("REP-E-0007", replication_findings, with_replication_job, add_job("101-0", "pve09")),
    Case("REP-W-0008", replication_findings, with_replication_job, add_job("101-0", "pve02", exists=False)),
    Case(
        "REP-W-0009",
        replication_findings,
        with_replication_job,
        add_job("101-0", "pve02", on="pve02", source="pve01", synced=None),
    ),
    Case("REP-W-0010", replication_findings, with_replication_job, add_job("101-0", "pve02", source=None)),
    Case("REP-W-0011", replication_findings, with_replication_job, lambda world: world.cfgs.update(pve03="")),
    Case(
        "REP-W-0012",
        replication_findings,
        with_replication_job,
        add_job("101-0", "pve02", schedule="sat 22:00", synced=4 * DAY),
    ),
    Case("REP-W-0013", replication_findings, with_replication_job, stalled_scheduler),
    Case("REP-I-0014", replication_findings, with_replication_job, jobs_to_a_dead_node),
    Case("REP-I-0015", replication_findings, with_replication_job, jobs_of_a_dead_node),
    Case("REP-I-0016", replication_findings, with_replication_job, add_job("101-0", "pve02", schedule="mon..fri 22")),
    Case("REP-I-0017", replication_findings, with_replication_job, pending_removal(2 * MINUTE)),
    Case(
        "REP-W-0018",
        replication_findings,
        with_replication_job,
        extra_disk("scsi1: local-zfs:vm-100-disk-1,replicate=0\n"),
    ),
    Case(
        "REP-I-0019",
        replication_findings,
        with_replication_job,
        lambda world: world.vm(105, "pve02", "scsi0: local-zfs:vm-105-disk-0\n"),
    ),
    Case("REP-W-0020", replication_findings, ha_cluster_with_replication_job, add_resource("vm:100", "pve01")),
    Case("REP-W-0021", replication_findings, with_replication_job, add_job("101-0", "pve02", synced=-HOUR)),
    Case("REP-W-0022", replication_findings, with_replication_job, stop_pmxcfs_everywhere),
    Case("REP-W-0023", replication_findings, with_replication_job, jobs_of_an_unlisted_node),
    Case("REP-E-0024", replication_findings, with_replication_job, extra_disk("scsi1: local-lvm:vm-100-disk-0\n")),
    Case(
        "REP-E-0025",
        replication_findings,
        with_replication_job,
        add_job("101-0", "pve02", schedule="sat 22:00", synced=7 * DAY),
    ),
    Case("REP-E-0026", replication_findings, with_replication_job, only_replica_has_volumes),
    Case("REP-W-0027", replication_findings, with_replication_job, recovered_from_pve03),
)
