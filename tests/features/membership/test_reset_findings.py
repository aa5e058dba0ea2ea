"""Test the pre-checks of ``cluster.reset``: each fault produces one finding."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.core.findings import separation as catalogue
from pvefleet.core.findings.catalogue import kinds_in
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.facts.runs.detached import TASKS
from pvefleet.features.membership.reset_checks import deletable_guests, reset_findings
from tests.support.in_memory.state.guests import archive
from tests.support.in_memory.world import World

SECTIONS = (GUESTS, HA, PREFLIGHT, TASKS)
NODE = "pve03"

Fault = Callable[[World], object]


def with_removed_node(count: int = 3, world: World | None = None) -> World:
    """Return a cluster whose node pve03 was removed and has booted again with its old configuration."""
    world = world or World(count)
    node = world[NODE]
    for source in ("conf-local", "conf-cluster"):
        node.overrides[source] = (0, world.generate_conf(2), "")
    node.overrides["authkey"] = (0, "a" * 64 + "  /etc/corosync/authkey\n", "")
    node.corosync, node.pmxcfs = "stopped", "read-only"
    world.standalone_nodes.add(NODE)
    return world


def codes(world: World, name: str = NODE) -> set[str]:
    return {finding.code for finding in reset_findings(world.facts(*SECTIONS), name)}


def make_member(world: World) -> None:
    world.standalone_nodes.clear()
    world[NODE].overrides.clear()
    world[NODE].corosync = "running"


def make_standalone(world: World) -> None:
    world[NODE].overrides.clear()
    world[NODE].corosync = "absent"


def add_to_nodelist(world: World) -> None:
    world.standalone_nodes.clear()


def add_shared_storages(world: World) -> None:
    text = "dir: local\n\tpath /var/lib/vz\n\nnfs: backup\n\tserver 10.0.0.9\n\nnfs: old\n\tdisable\n"
    world[NODE].overrides["replication-storages"] = (0, text, "")


CASES: list[tuple[str, Fault]] = [
    ("SEP-E-0001", make_member),
    ("SEP-E-0002", lambda world: world.kill(NODE)),
    ("SEP-E-0003", make_standalone),
    ("SEP-E-0004", lambda world: setattr(world[NODE], "unconfigured_vms", {104})),
    ("SEP-W-0005", lambda world: world.vm(104, NODE)),
    ("SEP-W-0006", add_shared_storages),
    ("SEP-E-0007", lambda world: world.armed.add(NODE)),
    ("SEP-W-0008", add_to_nodelist),
]


def test_every_reset_finding_code_has_a_test_case() -> None:
    codes = {code for code, _ in CASES} | {"SEP-E-0009"}
    assert codes == set(kinds_in(catalogue))


def test_reset_prechecks_pass_for_a_removed_node_without_guests() -> None:
    assert codes(with_removed_node()) == set()


@pytest.mark.parametrize(("code", "fault"), CASES, ids=[code for code, _ in CASES])
def test_reset_prechecks_report_one_finding_for_each_fault(code: str, fault: Fault) -> None:
    world = with_removed_node()
    fault(world)
    assert codes(world) == {code}


def test_reset_of_a_standalone_node_with_a_stale_nodelist_entry_only_warns() -> None:
    world = with_removed_node()
    make_standalone(world)
    add_to_nodelist(world)

    assert codes(world) == {"SEP-W-0008"}


def test_reset_finding_lists_the_files_to_delete_and_the_storages_to_disable() -> None:
    world = with_removed_node()
    add_shared_storages(world)
    world[NODE].overrides["cluster-files"] = (0, f"node {NODE}\nnode pve01\nfile replication.cfg\nfile jobs.cfg\n", "")

    (finding,) = reset_findings(world.facts(*SECTIONS), NODE)

    assert finding.evidence == ("/etc/pve/replication.cfg will be deleted", "storage backup will be disabled")


def test_reset_of_the_only_node_of_a_cluster_is_allowed_with_running_guests() -> None:
    """No other node can own the guests."""
    world = World(1)
    world.vm(100, "pve01", status="running")
    storage_cfg = "nfs: backup\n\tserver 10.0.0.9\n"
    world["pve01"].overrides["replication-storages"] = (0, storage_cfg, "")

    assert codes(world, "pve01") == set()


def test_reset_of_the_last_node_reports_guest_configs_that_former_members_left() -> None:
    """The reset deletes the directories of former members, which hold the only copies of these configurations."""
    world = World(1)
    world.vm(100, "pve01", status="running")
    listing = """{"version": 2, "ids": {
"100": {"node": "pve01", "type": "qemu", "version": 1},
"105": {"node": "pve02", "type": "lxc", "version": 1}}}"""
    world["pve01"].overrides["vmlist"] = (0, listing, "")

    (finding,) = reset_findings(world.facts(*SECTIONS), "pve01")

    assert (finding.code, finding.subject, finding.acceptable) == ("SEP-E-0009", "pve01", True)
    assert finding.evidence == ("105 (lxc), /etc/pve/nodes/pve02",)


def test_reset_is_refused_when_the_guest_list_cannot_be_read() -> None:
    world = World(1)
    world["pve01"].overrides["vmlist"] = (1, "", "Input/output error")

    assert codes(world, "pve01") == {"SEP-E-0002"}


WEB = "smbios1: uuid=11111111-2222-3333-4444-555555555555\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"


def with_guest(local_config: str | None, cluster_config: str | None) -> World:
    """Return a cluster whose removed node still has an old copy of the configuration of guest 100 on pve01."""
    world = with_removed_node(world=World(3))
    assert isinstance(world, World)
    if cluster_config is not None:
        world.vm(100, "pve01", cluster_config)
    files = [(("pve01", "qemu", 100), local_config)] if local_config is not None else []
    world[NODE].overrides["guest-configs"] = (0, b"everything pve03\n" + (archive(files) if files else b""), "")
    vmlist = '{"version":3,"ids":{"100":{"node":"pve01","type":"qemu","version":2}}}'
    world[NODE].overrides["vmlist"] = (0, vmlist, "")
    return world


@pytest.mark.parametrize(
    ("local_config", "cluster_config", "proven"),
    [
        (WEB, WEB, True),
        (f"memory: 512\n{WEB}", f"memory: 4096\n{WEB}", True),
        (WEB.replace("1111", "9999").replace(":01", ":99"), WEB, False),
        (WEB, None, False),
        (None, WEB, False),
        ("memory: 512\n", "memory: 1024\n", False),
    ],
    ids=[
        "identical",
        "same guest with other settings",
        "another guest with the same VMID",
        "not in the cluster",
        "local configuration unread",
        "no UUID or MAC address",
    ],
)
def test_reset_deletes_a_guest_config_only_if_the_cluster_has_the_same_guest_or_on_accept(
    local_config: str | None, cluster_config: str | None, proven: bool
) -> None:
    facts = with_guest(local_config, cluster_config).facts(*SECTIONS, GUEST_CONFIGS)

    findings = [finding for finding in reset_findings(facts, NODE) if finding.code == "SEP-E-0009"]

    assert [finding.evidence for finding in findings] == ([] if proven else [("100 (qemu), /etc/pve/nodes/pve01",)])
    assert deletable_guests(facts, NODE, ()) == ((100,) if proven else ())
    assert deletable_guests(facts, NODE, (f"SEP-E-0009:{NODE}",)) == (100,)
