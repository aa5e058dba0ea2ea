"""A plugin can declare its storages shared in its code, so storage.cfg does not show whether they are."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.core.program import PROGRAM
from pvefleet.engine import planning
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.planning import plan_reads
from pvefleet.facts.storage.plugin_sharing import PRINT_SHARING, read_sharing, without_sharing
from pvefleet.features.failover.decide import FailoverOptions, decide_failover
from pvefleet.features.guests.placement.node_fit import can_migrate
from pvefleet.features.membership.former_guests import Disks, former_guests
from pvefleet.features.migration.migrate_and_failback import Migrate
from tests.support.drain_stage import make_empty_world
from tests.support.failover_world import failover_facts, make_failover_world
from tests.support.in_memory.world import World
from tests.support.pasting import run_pasted_command

CONF = "memory: 512\nonboot: 1\nscsi0: array:vm-100-disk-0,size=4G\n"
STATUS = "Name Type Status Total Used Available %\narray vendor active 9999999999 1 9999999998 1%\n"
UNKNOWN = "could not read the shared flag of third-party storage array on pve03"
LOCAL = "disk scsi0 is on storage array, whose type vendor does not support migration"


def with_plugin(world: World, *, option: str = "", answer: str = "") -> World:
    world.storage_cfg += f"\nvendor: array\n\tcontent images\n{option}"
    world.override("room-storages", (0, answer + STATUS, ""))
    world.vm(100, "pve02", CONF, status="running")
    return world


@pytest.mark.parametrize(
    ("option", "answer", "why"),
    [
        ("", "", UNKNOWN),
        ("", "@shared array 1\n@shared local 0\n", ""),
        ("", "@shared array 0\n@shared local 0\n", LOCAL),
        ("", "@shared local 0\n", UNKNOWN),
        ("\tshared 1\n", "", ""),
        ("\tshared 0\n", "", LOCAL),
        ("\tshared 0\n", "@shared array 1\n", ""),
    ],
)
def test_a_migration_follows_the_answer_of_proxmox_and_then_storage_cfg(option: str, answer: str, why: str) -> None:
    facts = with_plugin(make_empty_world(), option=option, answer=answer).facts(*plan_reads(Migrate))

    fit = can_migrate(facts, facts.guests_by_vmid[100], "pve03")

    assert (fit.why, fit.may_try) == (why, why != LOCAL)


def test_a_migration_is_refused_until_the_unknown_sharing_is_accepted() -> None:
    facts, procedure = with_plugin(make_empty_world()).facts(*plan_reads(Migrate)), Migrate("pve03", "100")

    assert planning.plan(procedure, facts, ()).report.refusals == ("FOV-W-0026:pve03",)
    assert planning.plan(procedure, facts, (Accept("FOV-W-0026", "pve03", "it is a SAN"),)).report.refusals == ()


@pytest.mark.parametrize(
    ("answer", "moves", "has_doubt"),
    [("", True, True), ("@shared array 1\n", True, False), ("@shared array 0\n", False, False)],
)
def test_a_failover_leaves_a_guest_only_if_its_storage_is_known_to_be_local(
    answer: str, moves: bool, has_doubt: bool
) -> None:
    facts = failover_facts(with_plugin(make_failover_world(), answer=answer))

    decision = decide_failover(facts, FailoverOptions("pve02"))

    assert (100 in [guest.vmid for guest in decision.going], bool(decision.doubts.get(100))) == (moves, has_doubt)


def test_a_joining_node_is_not_assumed_to_have_the_disks_on_a_storage_of_unknown_sharing() -> None:
    facts = with_plugin(make_empty_world()).facts(*plan_reads(Migrate))

    (guest,) = former_guests(facts, facts.node("pve02"), facts.responding_nodes)

    assert guest.disks is Disks.NOT_CHECKED


@pytest.mark.parametrize("has_plugins", [True, False])
def test_only_a_node_with_plugins_is_asked_which_storages_are_shared(has_plugins: bool, tmp_path: Path) -> None:
    """The answer was captured from pve-storage 9.1.7 with two minimal plugins, of which one declares itself shared."""
    (tmp_path / "perl").write_text("#!/bin/sh\nprintf '@shared array 1\\n@shared disk 0\\n@shared local 0\\n'\n")
    (tmp_path / "perl").chmod(0o755)
    script = PRINT_SHARING.replace("/usr/share/perl5/PVE/Storage/Custom", "." if has_plugins else "missing")

    output = subprocess.run(
        ["/bin/sh", "-c", script],
        cwd=tmp_path,
        env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
        capture_output=True,
        text=True,
        check=True,
    ).stdout

    assert read_sharing(output) == ({"array": True, "disk": False, "local": False} if has_plugins else {})
    assert without_sharing(output + STATUS) == STATUS


def codes_of(world: World, arguments: str) -> set[str]:
    return {finding.code for finding in run_pasted_command(world, f"{PROGRAM} {arguments}").findings}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "if_local"), [("ha.add 100", "HAV-W-0034"), ("replication.create 100 pve03", "REP-E-0024")]
)
@pytest.mark.parametrize("answer", ["", "@shared array 0\n", "@shared array 1\n"])
def test_a_plan_without_pvesm_status_asks_proxmox_or_states_a_doubt(command: str, if_local: str, answer: str) -> None:
    world = with_plugin(make_empty_world())
    world.override("plugin-sharing", (0 if answer else 1, answer, ""))

    codes = codes_of(world, command)

    assert ("STO-W-0010" in codes, if_local in codes) == (not answer, answer.endswith("0\n"))


@pytest.mark.slow
def test_a_quick_report_notes_the_unknown_sharing_and_the_full_check_resolves_it() -> None:
    world = with_plugin(make_empty_world(), answer="@shared array 1\n")
    assert "STO-I-0009" not in codes_of(world, "ha.status")

    world.add("vm:100", "pve02")

    assert "STO-I-0009" in codes_of(world, "ha.status")
    assert "STO-I-0009" not in codes_of(world, "cluster.check")
