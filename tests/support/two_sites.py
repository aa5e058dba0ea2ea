"""Two labs: the cluster ``prod`` and its standby ``dr``, which has copies of its backups."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from lab import scenes
from lab.client import Lab
from lab.launch import free_block
from lab.spec import LabSpec
from tests.support import labs
from tests.support.disk_markers import Markers, write_markers
from tests.support.waiting import wait_for_script
from tests.system.conftest import CHANGE_SECONDS, FIRST_BLOCK, CommandResult, Operator

STANDBY_TABLE = """\
[clusters.dr.standby.prod]
backups = "offsite"
storages = { local-zfs = "tank" }
bridges = { vmbr0 = "vmbr1" }
"""
OWN_VMID = 103
"""The standby has a guest of its own with this VMID, which a guest of ``prod`` has too."""

_DUMP = "/srv/shared/{}/dump"
_ADD_STORAGE = "mkdir -p /srv/shared/$1/dump && pvesm add dir $1 --path /srv/shared/$1 --content backup --shared 1"
_PREPARE_STANDBY_NODE = "zfs create rpool/tank && ip link add vmbr1 type bridge && ip link set vmbr1 up"
_PREPARE_STANDBY = f"""\
pvesm add zfspool tank --pool rpool/tank --content images,rootdir --sparse 1 &&
qm create {OWN_VMID} --name own --memory 128 --net0 virtio,bridge=vmbr0 --scsi0 local-zfs:1 && qm start {OWN_VMID}
"""
_PROD_GUESTS = {
    "pve01": "qm set 100 --memory 128 --onboot 1 --startup order=2 && pct set 102 --onboot 1 --startup order=1",
    "pve02": "qm set 101 --memory 128 && qm set 103 --memory 128 --onboot 1",
}


class TwoSites:
    """The two labs with one hosts.toml, in which ``dr`` is the default cluster. The nodes have no BMC.

    ``prod`` has pve01 with VM 100 and CT 102, and pve02 with VM 101 and VM 103. All but VM 101 run and start at boot.
    Each site writes its backups to its storage ``backups``, and has the other site's copies on ``offsite``.

    Attributes:
        markers, own_markers: the content of the disks of ``prod``, and of the standby's own guest.
    """

    def __init__(self, prod: Lab, standby: Lab, directory: Path) -> None:
        self.prod, self.standby, self.directory = prod, standby, directory
        self.hosts_toml = directory / "hosts.toml"
        self.operator = Operator(self.hosts_toml)
        self.standby_nodes = standby.names[:1] if standby.spec.blank else standby.names
        (directory / "known_hosts").write_text(prod.known_hosts.read_text() + standby.known_hosts.read_text())
        self.write_inventory()
        for node in self.standby_nodes:
            self.sh(node, _PREPARE_STANDBY_NODE)
        self.sh("dr01", _PREPARE_STANDBY)
        for node in ("pve01", "dr01"):
            for storage in ("backups", "offsite"):
                scenes.shell(self.lab_of(node), node, _ADD_STORAGE, storage)
        for node, script in _PROD_GUESTS.items():
            self.sh(node, script)
        self.markers: Markers = write_markers(prod)
        self.own_markers: Markers = write_markers(standby)

    def write_inventory(self, standby_table: str = STANDBY_TABLE, default: str = "dr") -> None:
        text = ""
        for name, lab, nodes in (("prod", self.prod, self.prod.names), ("dr", self.standby, self.standby_nodes)):
            text += f'[clusters.{name}]\nidentity = "{lab.identity}"\ndefault = {str(name == default).lower()}\n'
            for number, node in enumerate(nodes, 1):
                text += f'nodes.{node}.address = "127.{lab.spec.block}.1.{number}:2222"\n'
        self.hosts_toml.write_text(text + standby_table)

    def lab_of(self, node: str) -> Lab:
        return self.prod if node in self.prod.names else self.standby

    def sh(self, node: str, script: str) -> str:
        return scenes.shell(self.lab_of(node), node, script)

    def fab(self, *argv: str, exit_: int | None = 0) -> CommandResult:
        ran = self.operator.fab(*argv, seconds=CHANGE_SECONDS, COLUMNS="80")
        print("$ pvefleet", *argv, f"\n{ran.out}{ran.err}")
        assert exit_ in (None, ran.exit)
        return ran

    def back_up_prod(self) -> None:
        """Back up all guests of ``prod``, and copy the backups to the standby."""
        for node in self.prod.names:
            self.sh(node, "vzdump --all 1 --storage backups")
        self.copy_backups("pve01", "dr01")

    def copy_backups(self, source: str, target: str) -> None:
        """Copy the archives on ``backups`` at the site of the node *source* to ``offsite`` at that of *target*."""
        code, archive, error = self.lab_of(source).exec(source, ["tar", "-cC", _DUMP.format("backups"), "."])
        assert code == 0, error
        code, _, error = self.lab_of(target).exec(target, ["tar", "-xC", _DUMP.format("offsite")], stdin=archive)
        assert code == 0, error

    def isolate_prod(self) -> None:
        """Cut the route from the workstation to ``prod``, which keeps running."""
        for node in self.prod.names:
            self.prod.cut(node, outside=True)

    def lose_prod(self) -> None:
        for node in self.prod.names:
            self.prod.kill(node)

    def power_on_prod(self) -> None:
        """Start the old site, and wait until it has started its guests."""
        self.prod.restore()
        wait_for_script(self.prod, "pve01", "qm status 100 | grep running && pct status 102 | grep running")
        wait_for_script(self.prod, "pve02", "qm status 103 | grep running")

    def running(self, lab: Lab) -> list[int]:
        """Return the VMID of each guest that runs on a lab."""
        script = """qm list | awk '$3 == "running" {print $1}'; pct list | awk '$2 == "running" {print $1}'"""
        nodes = lab.names if lab is self.prod else self.standby_nodes
        return sorted(int(vmid) for node in nodes for vmid in self.sh(node, script).split())

    def node_of(self, lab: Lab, vmid: int) -> str:
        return self.sh(lab.names[0], f"ls -d /etc/pve/nodes/*/*/{vmid}.conf").split("/")[4]

    def config(self, lab: Lab, vmid: int) -> str:
        return self.sh(lab.names[0], f"cat /etc/pve/nodes/*/*/{vmid}.conf")


@contextmanager
def two_sites(directory: Path, *, single_host: bool = False) -> Iterator[TwoSites]:
    """Start both labs. With *single_host*, the standby is one host without a cluster."""
    labs.stop_shared_labs()
    with ExitStack() as stack:

        def start(name: str, **shape: object) -> Lab:
            block = free_block(FIRST_BLOCK + 20 * (name == "dr"))
            spec = LabSpec(nodes=2, ha=False, block=block, cluster=name, **shape)
            stack.callback((lab := Lab.of(spec, directory / name, tied=True)).down)
            return lab

        yield TwoSites(start("prod", guests=4), start("dr", guests=0, prefix="dr", blank=single_host), directory)
