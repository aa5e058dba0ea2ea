"""A node's changes have their former values, whichever source knows them, and differences exclude its identity."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.features.changes.describe import Description, describe
from pvefleet.features.changes.differences import cluster_changes, differences
from pvefleet.features.changes.suspects import suspects
from pvefleet.model.names import NodeNames
from tests.support.node_tree import DAY, NodeTree

LOCAL, THIN = "dir: local\n\tpath /var/lib/vz\n", "lvmthin: local-lvm\n\tthinpool data\n"
NAMES = NodeNames({}, {})


@pytest.fixture
def nodes(tmp_path: Path) -> dict[str, NodeTree]:
    return {f"pve0{number}": NodeTree(tmp_path, f"pve0{number}", number) for number in (1, 2, 3)}


def changes_of(node: NodeTree, later: float = 0.0) -> list[Description]:
    return [describe(change) for change in cluster_changes({"pve01": node.state(later)})]


def test_new_nodes_have_no_changes_and_no_differences(nodes):
    states = {name: node.state() for name, node in nodes.items()}

    assert states["pve01"].unread == {}
    assert cluster_changes(states) == []
    assert [difference for name in states for difference in differences(states, name, states)] == []


def test_agent_keeps_a_former_value_although_the_cluster_stayed_healthy_after_the_change(nodes):
    node = nodes["pve01"]
    node.write_shared("storage.cfg", LOCAL + THIN, age=90 * DAY)
    node.record()
    node.write_shared("storage.cfg", LOCAL)
    node.record()
    node.record()

    assert changes_of(node) == [
        Description("/etc/pve/storage.cfg", "changed", ("-lvmthin: local-lvm", "-  thinpool data"))
    ]


def test_dpkg_log_supplies_the_former_version_without_the_agent(nodes):
    nodes["pve01"].upgrade("libpve-common-perl", "9.2.1", time.time() + 60)

    assert changes_of(nodes["pve01"], later=120) == [Description("package libpve-common-perl", "9.2.0 -> 9.2.1")]


def test_migration_lock_and_snapshot_do_not_change_a_guest(nodes):
    node = nodes["pve01"]
    node.write_shared("nodes/pve01/qemu-server/100.conf", "memory: 512\n", age=90 * DAY)
    node.record()
    node.write_shared("nodes/pve01/qemu-server/100.conf", None)
    node.write_shared("nodes/pve02/qemu-server/100.conf", "lock: backup\nmemory: 512\nparent: a\n\n[a]\nmemory: 512\n")

    assert changes_of(node) == []


def test_changed_secret_is_reported_but_does_not_leave_the_node(nodes):
    node = nodes["pve01"]
    for password in ("first-word", "second-word"):
        node.record()
        node.write("/etc/fstab", f"//nas/share /mnt cifs user=backup,password={password} 0 0\n")
        node.write("/etc/private.conf", f"{password}\n", mode=0o600)
        node.write_shared("priv/storage/pbs.pw", f"{password}\n")

    assert "-word" not in node.output()
    assert {"/etc/fstab", "/etc/private.conf", "/etc/pve/priv/storage/pbs.pw"} == {
        change.item for change in changes_of(node) if change.summary.startswith("changed")
    }


def test_bridge_that_differs_from_the_other_nodes_is_the_suspect_of_a_vm_on_it(nodes):
    for name in ("pve01", "pve03"):
        text = nodes[name].path("/etc/network/interfaces").read_text()
        nodes[name].write("/etc/network/interfaces", f"{text}\tbridge-vlan-aware yes\n")
    nodes["pve02"].write("/etc/unrelated.conf", "x\n")
    states = {name: node.state() for name, node in nodes.items()}
    failure = Failure(ObjectKind.VM, "104", ("pve02",), uses=("vmbr0",))

    (suspect,) = suspects(states, failure, ("pve01", "pve03"), NAMES)

    assert describe(suspect) == Description(
        "/etc/network/interfaces", "differs from pve01, pve03", ("-  bridge-vlan-aware yes",)
    )


def test_change_after_the_first_failure_is_no_suspect(nodes):
    node = nodes["pve01"]
    node.record()
    node.write("/etc/default/pveproxy", "LISTEN_IP=192.0.2.9\n")
    states = {"pve01": node.state()}

    def suspects_if_failed_at(at: float) -> list[str]:
        failure = Failure(ObjectKind.SERVICE, "pveproxy", ("pve01",), first_failed_at=at)
        return [describe(suspect).item for suspect in suspects(states, failure, (), NAMES)]

    assert suspects_if_failed_at(time.time() + 60)[0] == "/etc/default/pveproxy"
    assert "/etc/default/pveproxy" not in suspects_if_failed_at(time.time() - 60)


def test_tls_key_of_the_failing_node_is_a_suspect_although_hosts_toml_has_another_name_for_the_node(nodes):
    node = nodes["pve01"]
    node.record()
    for name in nodes:
        node.write_shared(f"nodes/{name}/pve-ssl.key", "new\n")
    failure, names = Failure(ObjectKind.SERVICE, "pveproxy", ("a",)), NodeNames({"a": "pve01"}, {"pve01": "a"})

    found = suspects({"a": node.state()}, failure, (), names)

    assert [describe(suspect).item for suspect in found] == ["/etc/pve/nodes/pve01/pve-ssl.key"]
