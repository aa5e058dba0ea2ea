"""What a recovery or a redundant link depends on."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from pvefleet.cli.on_node import recorded_fleet
from pvefleet.core.program import PROGRAM
from pvefleet.features.runbooks.drill_command import run_drill
from pvefleet.transport.environment import current_environment
from tests.support.drain_stage import make_drain_world
from tests.support.interfaces import set_link_interfaces
from tests.support.known_faults import known_fault
from tests.support.pasting import run_pasted_command
from tests.support.providers import NAS_ADDRESS, add_server_vm

pytestmark = pytest.mark.slow


def run(world, arguments):
    return run_pasted_command(world, f"{PROGRAM} {arguments}")


@pytest.mark.parametrize(
    "section",
    [
        pytest.param(f"zfs: nas\n\tportal {NAS_ADDRESS}\n\tpool tank\n", id="iscsi"),
        pytest.param(
            f"truenasplugin: nas\n\ttn_api_host {NAS_ADDRESS}\n\ttn_discovery_portal {NAS_ADDRESS}:3260\n\tshared 1\n",
            id="plugin",
        ),
    ],
)
def test_shutdown_of_the_guest_that_serves_a_plugin_storage_is_refused(section):
    world = add_server_vm(make_drain_world())
    world.storage_cfg = re.sub(r"nfs: nas\n(\t.*\n)*", section + "\tcontent images,rootdir\n", world.storage_cfg)

    assert "DRN-W-0011" in {finding.code for finding in run(world, "guest.shutdown 150").blocking_findings}


@pytest.mark.parametrize("line", ["hookscript: files:snippets/hook.sh", "cicustom: user=files:snippets/user.yaml"])
def test_drill_promises_no_start_that_needs_a_file_of_the_lost_node(tmp_path: Path, line):
    nodes = "".join(
        f"node {{\nname: n{n}\nnodeid: {n}\nquorum_votes: 1\nring0_addr: 192.0.2.{n}\n}}\n" for n in (1, 2, 3)
    )
    files = {
        "corosync.conf": f"nodelist {{\n{nodes}}}\nquorum {{\nprovider: corosync_votequorum\n}}\n"
        "totem {\ncluster_name: c\nconfig_version: 3\nversion: 2\n}\n",
        "storage.cfg": "rbd: pool\n\tcontent images\n\n"
        "nfs: files\n\tserver 192.0.2.2\n\texport /x\n\tcontent snippets\n",
        "ha/resources.cfg": "vm: 100\n\tstate started\n",
        "nodes/n2/qemu-server/100.conf": "scsi0: pool:vm-100-disk-0,size=4G\n"
        f"ide2: pool:vm-100-cloudinit,media=cdrom\n{line}\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    (row,) = run_drill(recorded_fleet(current_environment(), {"offline": str(tmp_path)}), lost="n2").guests

    assert row.obstacles


def test_check_reports_two_links_on_vlans_of_one_bridge():
    world = make_drain_world()
    set_link_interfaces(world, "vmbr0.70", "vmbr0.71")
    for node in world.nodes.values():  # ip names the parent of a VLAN interface in "link".
        entries = [entry | {"link": "vmbr0"} for entry in json.loads(node.overrides["interfaces"][1])]
        node.overrides["interfaces"] = (0, json.dumps(entries), "")

    assert "ARC-W-0003" in {finding.code for finding in run(world, "cluster.check --only ARC").findings}


def test_check_reports_a_rule_that_leaves_no_node_for_a_recovery():
    world = make_drain_world()
    world.vm(111, "pve03", "memory: 512\nscsi0: nas:111/vm-111-disk-0.qcow2,size=4G\n", status="running")
    world.add("vm:110", "pve01")
    world.add("vm:111", "pve03")
    world.resource_affinity("apart", "negative", "vm:103,vm:110,vm:111")

    assert [f for f in run(world, "cluster.check --only HAV").findings if "-I-" not in f.code]


@known_fault("any offline node refuses a reboot")
def test_reboot_is_possible_while_a_spare_node_is_off():
    """Three of five votes remain. An acceptable finding would do, but VOT-E-0002 cannot be accepted."""
    world = make_drain_world(5)
    world.kill("pve05")

    assert not [f.code for f in run(world, "node.reboot pve02").blocking_findings if f.code == "VOT-E-0002"]
