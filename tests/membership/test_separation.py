"""What speaks against separating a node from a cluster: one finding for each thing that is wrong."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.facts.detached import TASKS
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.findings import separation as catalogue
from pvefleet.findings.catalogue import kinds_in
from pvefleet.membership.reset_checks import deletable_guests, reset_findings
from tests.support.guest_world import GuestWorld, archive
from tests.support.ha_world import HaWorld

SECTIONS = (GUESTS, HA, PREFLIGHT, TASKS)
NODE = "pve03"

Spoil = Callable[[HaWorld], object]


def removed(count: int = 3, world: HaWorld | None = None) -> HaWorld:
    """A cluster whose last node was taken out, and has booted again with what it had."""
    world = world or HaWorld(count)
    node = world[NODE]
    for source in ("conf-local", "conf-cluster"):
        node.overrides[source] = (0, world._conf(2), "")
    node.overrides["authkey"] = (0, "a" * 64 + "  /etc/corosync/authkey\n", "")
    node.corosync, node.pmxcfs = "stopped", "read-only"
    world.alone.add(NODE)
    return world


def codes(world: HaWorld, name: str = NODE) -> set[str]:
    return {one.code for one in reset_findings(world.facts(*SECTIONS), name)}


def member(world: HaWorld) -> None:
    world.alone.clear()
    world[NODE].overrides.clear()
    world[NODE].corosync = "running"


def on_its_own(world: HaWorld) -> None:
    world[NODE].overrides.clear()
    world[NODE].corosync = "absent"


def listed(world: HaWorld) -> None:
    world.alone.clear()


def shares(world: HaWorld) -> None:
    text = "dir: local\n\tpath /var/lib/vz\n\nnfs: backup\n\tserver 10.0.0.9\n\nnfs: old\n\tdisable\n"
    world[NODE].overrides["replication-storages"] = (0, text, "")


CASES: list[tuple[str, Spoil]] = [
    ("SEP-E-0001", member),
    ("SEP-E-0002", lambda world: world.kill(NODE)),
    ("SEP-E-0003", on_its_own),
    ("SEP-E-0004", lambda world: setattr(world[NODE], "ghosts", {104})),
    ("SEP-W-0005", lambda world: world[NODE].vms.update({104: "stopped"})),
    ("SEP-W-0006", shares),
    ("SEP-E-0007", lambda world: world.armed.add(NODE)),
    ("SEP-W-0008", listed),
]


def test_every_finding_about_separations_has_a_case() -> None:
    codes = {code for code, _ in CASES} | {"SEP-E-0009"}
    assert codes == set(kinds_in(catalogue))


def test_a_removed_node_without_guests_can_be_separated() -> None:
    assert codes(removed()) == set()


@pytest.mark.parametrize(("code", "spoil"), CASES, ids=[code for code, _ in CASES])
def test_one_thing_that_is_wrong_is_one_finding(code: str, spoil: Spoil) -> None:
    world = removed()
    spoil(world)
    assert codes(world) == {code}


def test_one_that_the_nodelist_has_and_that_knows_nothing_of_it_leaves_the_nodelist() -> None:
    world = removed()
    on_its_own(world)
    listed(world)

    assert codes(world) == {"SEP-W-0008"}


def test_what_is_changed_on_the_node_is_told() -> None:
    world = removed()
    shares(world)
    world[NODE].overrides["cluster-files"] = (0, f"node {NODE}\nnode pve01\nfile replication.cfg\nfile jobs.cfg\n", "")

    (found,) = reset_findings(world.facts(*SECTIONS), NODE)

    assert found.evidence == ("/etc/pve/replication.cfg will be deleted", "storage backup will be disabled")


def test_the_last_node_of_a_cluster_may_leave_it_with_its_guests_running() -> None:
    """Nobody else can have them."""
    world = HaWorld(1)
    world["pve01"].vms = {100: "running"}
    shares_with_nobody = "nfs: backup\n\tserver 10.0.0.9\n"
    world["pve01"].overrides["replication-storages"] = (0, shares_with_nobody, "")

    assert codes(world, "pve01") == set()


def test_the_last_node_does_not_lose_the_guests_of_those_that_are_gone_without_a_word() -> None:
    """Their directories go, and nobody else has their configurations."""
    world = HaWorld(1)
    world["pve01"].vms = {100: "running"}
    listing = """{"version": 2, "ids": {
"100": {"node": "pve01", "type": "qemu", "version": 1},
"105": {"node": "pve02", "type": "lxc", "version": 1}}}"""
    world["pve01"].overrides["vmlist"] = (0, listing, "")

    (found,) = reset_findings(world.facts(*SECTIONS), "pve01")

    assert (found.code, found.subject, found.acceptable) == ("SEP-E-0009", "pve01", True)
    assert found.evidence == ("105 (lxc), /etc/pve/nodes/pve02",)


def test_where_it_is_not_known_which_guests_there_are_nothing_is_separated() -> None:
    world = HaWorld(1)
    world["pve01"].overrides["vmlist"] = (1, "", "Input/output error")

    assert codes(world, "pve01") == {"SEP-E-0002"}


class Configured(GuestWorld, HaWorld):
    """Guests with their configurations."""


WEB = "smbios1: uuid=11111111-2222-3333-4444-555555555555\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"


def with_guest(mine: str | None, theirs: str | None) -> Configured:
    """The removed node still has guest 100 of pve01, as it was when it left."""
    world = removed(world=Configured(3))
    assert isinstance(world, Configured)
    if theirs is not None:
        world.vm(100, "pve01", theirs)
    files = [(("pve01", "qemu", 100), mine)] if mine is not None else []
    world[NODE].overrides["guest-configs"] = (0, b"everything pve03\n" + (archive(files) if files else b""), "")
    known = '{"version":3,"ids":{"100":{"node":"pve01","type":"qemu","version":2}}}'
    world[NODE].overrides["vmlist"] = (0, known, "")
    return world


@pytest.mark.parametrize(
    ("mine", "theirs", "proven"),
    [
        (WEB, WEB, True),
        (f"memory: 512\n{WEB}", f"memory: 4096\n{WEB}", True),
        (WEB.replace("1111", "9999").replace(":01", ":99"), WEB, False),
        (WEB, None, False),
        (None, WEB, False),
        ("memory: 512\n", "memory: 1024\n", False),
    ],
    ids=["the same", "changed since", "another cluster's", "gone from the cluster", "not read", "nothing tells"],
)
def test_a_configuration_goes_only_where_the_cluster_was_seen_to_have_that_guest(
    mine: str | None, theirs: str | None, proven: bool
) -> None:
    facts = with_guest(mine, theirs).facts(*SECTIONS, GUEST_CONFIGS)

    found = [one for one in reset_findings(facts, NODE) if one.code == "SEP-E-0009"]

    assert [one.evidence for one in found] == ([] if proven else [("100 (qemu), /etc/pve/nodes/pve01",)])
    assert deletable_guests(facts, NODE, ()) == ((100,) if proven else ())
    assert deletable_guests(facts, NODE, (f"SEP-E-0009:{NODE}",)) == (100,)
