"""Cases for the findings about a node's pmxcfs database and its ACME certificate."""

from __future__ import annotations

import json

from pvefleet.features.certificates.sources.acme import PRODUCTION, STAGING
from tests.core.findings.cases.case import Fault
from tests.core.findings.cases.common import three_nodes, with_ha_resources
from tests.core.findings.change_cases.case import answers, command_case, set_on
from tests.support.in_memory.world import World

ORDER = "-H pve01 cluster.acme-order --account default --domain pve01.example.com"


def damaged_database(*, stops_pmxcfs: bool) -> Fault:
    def damage(world: World) -> None:
        for name in world.nodes:
            check = json.loads(world.answer(name, "database-check")[1])
            defects = [["duplicate-name", "storage.cfg", "two entries", stops_pmxcfs, "keep the newest"]]
            check["copy"] |= {"cluster": world.name, "nodes": world.listed, "defects": defects * (name == "pve02")}
            answers(name, "database-check", json.dumps(check))(world)

    return damage


def unreadable_database(world: World) -> None:
    world["pve02"].overrides["database-check"] = (1, "", "[Errno 5] Input/output error")


def acme_accounts(**directories: str) -> Fault:
    text = "".join(f"account {account} {directory}\n" for account, directory in directories.items())
    return lambda world: [answers(name, "acme", text)(world) for name in world.nodes]


STOPPED_PMXCFS = set_on("pve02", pmxcfs="stopped")

CASES = (
    command_case("CDB-E-0001", "node.check-db pve02", three_nodes, damaged_database(stops_pmxcfs=True), STOPPED_PMXCFS),
    command_case("CDB-W-0002", "node.check-db pve02", three_nodes, damaged_database(stops_pmxcfs=False)),
    command_case(
        "CDB-E-0004", "node.repair-db pve02", with_ha_resources, damaged_database(stops_pmxcfs=True), STOPPED_PMXCFS
    ),
    command_case("CDB-E-0003", "node.repair-db pve02", three_nodes, unreadable_database, STOPPED_PMXCFS),
    command_case("ACM-W-0001", ORDER, three_nodes, acme_accounts(default=PRODUCTION, staging=STAGING)),
    command_case("ACM-W-0001", ORDER, three_nodes, acme_accounts(default=PRODUCTION)),
)
