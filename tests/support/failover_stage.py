"""An in-memory cluster for failovers, in which /etc/pve is a local directory and every script really runs.

The cluster model reflects the effects of ``mv`` on the files, of ``zfs rollback`` on the pools and of ``qm start`` on
the nodes. A guest that starts while it is running on another node is recorded immediately.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from lab.pve.replication import config
from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.core.node import CommandResult
from pvefleet.facts import detached
from pvefleet.findings.catalogue import kind_by_code
from tests.support.failover_world import FailoverWorld
from tests.support.in_memory.state.guests import Place
from tests.support.in_memory.state.ha import HA_MANAGER
from tests.support.replication_stage import add_replicas, apply_pvesr
from tests.support.stage import Stage
from tests.support.task_queue_shim import python3_shim
from tests.support.waiting import HANG_TIMEOUT_SECONDS

_MIGRATION_TASK = "task guest-{}\nunit active\nsaid\n"
_CONFIG_DIRECTORIES = {"qemu": "qemu-server", "lxc": "lxc"}
_TYPES = {directory: kind for kind, directory in _CONFIG_DIRECTORIES.items()}

_FAIL_IF_MATCHED = """\
  refuses="$STAGE_NODE/../../refuses"
  if [ -e "$refuses" ] && echo "${0##*/} $*" | grep -qf "$refuses"; then echo "it is busy" >&2; exit 1; fi
"""

_GUEST_SHIM = f"""\
#!/bin/sh
here=$STAGE_NODE
case $1 in
status) if grep -qx "$2" "$here/running"; then echo "status: running"; else echo "status: stopped"; fi ;;
config) cat "$here"/../../pve/nodes/"$STAGE_NAME"/*/"$2.conf" ;;
*)
{_FAIL_IF_MATCHED}\
  if [ "$1" = start ] && grep -qsx "$2" "$here/../../fails"; then echo "no such bridge" >&2; exit 255; fi
  [ -e "$(ls "$here"/../../pve/nodes/"$STAGE_NAME"/*/"$2.conf")" ] || exit 2
  echo "${{0##*/}} $*" >>"$STAGE_ASKED" ;;
esac
"""
_LOGGING_SHIM = f'#!/bin/sh\n{_FAIL_IF_MATCHED}echo "${{0##*/}} $*" >>"$STAGE_ASKED"\n'
_MV_SHIM = f'#!/bin/sh\n{_FAIL_IF_MATCHED}exec /bin/mv "$@"\n'


def make_proof(node: str, *, suffices: bool = True) -> Proof:
    """Return the proof that *node* is down, or, unless *suffices*, an assessment that shows signs of life."""
    findings = (
        () if suffices else (kind_by_code("EVD-E-0001").finding(node, f"{node} is not down: it shows signs of life"),)
    )
    return Proof(node, not suffices, Level.E3 if suffices else Level.E0, Level.E3, suffices, (), findings)


def apply_failover_command(stage: Stage, name: str, argv: list[str]) -> None:
    """Apply the effect of a native command to the cluster model."""
    assert isinstance(stage, FailoverStage)
    world, program, verb = stage.cluster, argv[0], argv[1]
    if program in ("qm", "pct") and verb == "start":
        stage.run_guest(name, int(argv[2]))
    elif program in ("qm", "pct") and verb == "unlock":
        for path in stage.pve.glob(f"nodes/{name}/*/{argv[2]}.conf"):
            path.write_text(re.sub(r"^lock: .*\n", "", path.read_text(), flags=re.MULTILINE))
    elif program == "zfs" and verb == "rollback":
        dataset, _, snapshot = argv[-1].partition("@")
        volume = world.pools.volumes[name][dataset]
        names = [entry[0] for entry in volume.snapshots]
        del volume.snapshots[names.index(snapshot) + 1 :]
        volume.written = 0
    elif program == "zfs" and verb == "destroy":
        del world.pools.volumes[name][argv[2]]
    elif program == "zfs" and verb == "set":
        world.pools.volumes[name][argv[3]].reservation = int(argv[2].partition("=")[2].replace("none", "0"))
    elif program == "zfs" and verb == "rename":
        volumes = world.pools.volumes[name]
        volumes[argv[3]] = volumes.pop(argv[2])
    elif program in ("qm", "pct") and verb == "migrate":
        stage.migrate(int(argv[2]), name, argv[3])
    elif program == "ha-manager":
        world.apply_ha_manager(argv)
    apply_pvesr(stage, name, argv)


@dataclass
class FailoverStage(Stage):
    """An in-memory cluster for a :class:`FailoverWorld`.

    Attributes:
        double_starts: a description of each case in which a guest ran on two nodes at once.
        dead: the nodes without power. A node that is only isolated keeps running its guests.
        leaving: the source node of each guest that is being migrated.
    """

    double_starts: list[str] = field(default_factory=list)
    dead: set[str] = field(default_factory=lambda: {"pve02"})
    leaving: dict[int, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Write the shims, and provide the proof that pve02 is down."""
        Stage.__post_init__(self)
        texts = {
            "python3": python3_shim(),
            "sleep": "#!/bin/sh\n",
        }
        texts |= (
            dict.fromkeys(("qm", "pct"), _GUEST_SHIM)
            | dict.fromkeys(("zfs", "pvesr"), _LOGGING_SHIM)
            | {"ha-manager": HA_MANAGER}
        )
        for name, text in texts.items():
            (self.root / "shims" / name).write_text(text)
            (self.root / "shims" / name).chmod(0o755)
        self.proofs = self.proofs or (make_proof("pve02"),)

    @property
    def cluster(self) -> FailoverWorld:
        """The cluster model, typed as a :class:`FailoverWorld`."""
        assert isinstance(self.world, FailoverWorld)
        return self.world

    @property
    def pve(self) -> Path:
        """The directory that stands in for /etc/pve."""
        return self.root / "pve"

    @property
    def owners(self) -> dict[int, str]:
        """The node that owns each guest, by VMID."""
        return {vmid: node for node, _, vmid in self.cluster.shared.confs}

    @property
    def running_on(self) -> dict[int, str]:
        """The node on which each running VM runs, by VMID."""
        return {
            vmid: node.name
            for node in self.world.nodes.values()
            if node.name not in self.dead
            for vmid, status in node.vms.items()
            if status == "running"
        }

    def run_guest(self, node: str, vmid: int) -> None:
        """Start a guest on *node*, and record a double start if the guest is running on another node."""
        others = [name for running_vmid, name in self.running_on.items() if running_vmid == vmid and name != node]
        if others:
            self.double_starts.append(f"{vmid} on {node} and {others[0]}")
        self.world[node].vms[vmid] = "running"

    def power_on_node(self, node: str = "pve02") -> None:
        """Power on a node. It rejoins at once, and three seconds later starts the onboot guests that it owns then."""
        world_node = self.world[node]
        self.dead.discard(node)
        world_node.unreachable, world_node.corosync, self.proofs = None, "running", ()
        world_node.vms = {vmid: "stopped" for vmid, owner in self.owners.items() if owner == node}

        def start_onboot_guests() -> None:
            for (owner, _, vmid), text in self.cluster.shared.confs.items():
                if owner == node and "onboot: 1" in text:
                    self.run_guest(node, vmid)

        self.call_later(3.0, start_onboot_guests)

    def move_config(self, kind: str, vmid: int, source: str, target: str) -> None:
        """Move a guest's configuration in the model, and in the files, which a running script may have on disk."""
        self.cluster.shared.confs[target, kind, vmid] = self.cluster.shared.confs.pop((source, kind, vmid))
        if (file := self._path((source, kind, vmid))).exists():
            file.rename(self._path((target, kind, vmid)))

    def migrate(self, vmid: int, source: str, target: str) -> None:
        """Start a migration that takes one second. Its task is listed until the guest arrives."""

        def arrive() -> None:
            del self.leaving[vmid]
            self.place(vmid, source, target)
            answers = self.world[source].overrides
            if "detached-tasks" in answers:
                code, tasks, error = answers["detached-tasks"]
                answers["detached-tasks"] = (code, tasks.replace(_MIGRATION_TASK.format(vmid), ""), error)

        self.leaving[vmid] = source
        self.call_later(1.0, arrive)

    def place(self, vmid: int, source: str, target: str) -> None:
        """Complete a migration."""
        self.migrated(vmid, source, target)

    def migrated(self, vmid: int, source: str, target: str) -> None:
        """Move a VM to *target* with its status unchanged, and reverse the replication job to that node."""
        self.move_config("qemu", vmid, source, target)
        self.world[target].vms[vmid] = self.world[source].vms.pop(vmid)
        jobs = config.parse(self.cluster.cfg or "")
        for job in jobs.values():
            if job.guest == vmid:
                job.options |= {"source": target, "target": source if job.target == target else job.target}
        self.cluster.cfg = config.text(jobs)

    def fails(self, *vmids: int) -> None:
        """Make every start of these guests fail."""
        (self.root / "fails").write_text("".join(f"{vmid}\n" for vmid in vmids))

    def refuses(self, pattern: str) -> None:
        """Make the native commands that match *pattern* fail, such as ``zfs rollback.*vm-100-``."""
        (self.root / "refuses").write_text(f"{pattern}\n")
        (self.root / "shims" / "mv").write_text(_MV_SHIM)
        (self.root / "shims" / "mv").chmod(0o755)

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node against the cluster's files. All nodes see the changes that it makes to them."""
        node_directory = self.root / "nodes" / name
        node_directory.mkdir(parents=True, exist_ok=True)
        running = [vmid for vmid, status in self.world[name].vms.items() if status == "running"]
        (node_directory / "running").write_text("".join(f"{vmid}\n" for vmid in running))
        before = self._write_files(name)
        local = text.replace("/etc/pve/local", str(self.pve / "nodes" / name)).replace(
            "/etc/pve/nodes", f"{self.pve}/nodes"
        )
        local = local.replace("/etc/pve/.members", f"{self.pve}/.members").replace("/etc/pve/ha", f"{self.pve}/ha")
        result = Stage.run_script(self, name, argv, local)
        self._read_files(before)
        if (node_directory / "pvefleet" / "tasks").exists():
            self.world[name].overrides["detached-tasks"] = (0, self._tasks(name), "")
        return result

    def _write_files(self, name: str) -> dict[Place, str]:
        confs = dict(self.cluster.shared.confs)
        (self.pve / "nodes").mkdir(parents=True, exist_ok=True)
        (self.pve / "ha").mkdir(exist_ok=True)
        (self.pve / "ha" / "resources.cfg").write_text(self.cluster.ha.resources)
        (self.pve / ".members").write_text(str(self.world.answer(name, "members")[1]))
        for node in self.world.nodes:
            for directory in _CONFIG_DIRECTORIES.values():
                (self.pve / "nodes" / node / directory).mkdir(parents=True, exist_ok=True)
        expected = {self._path(place): content for place, content in confs.items()}
        for path in self.pve.glob("nodes/*/*/*.conf"):
            if path not in expected:
                path.unlink()
        for path, content in expected.items():
            if not path.exists() or path.read_text() != content:
                path.write_text(content)
        return confs

    def _path(self, place: Place) -> Path:
        node, kind, vmid = place
        return self.pve / "nodes" / node / _CONFIG_DIRECTORIES[kind] / f"{vmid}.conf"

    def _read_files(self, before: dict[Place, str]) -> None:
        confs = {
            (path.parts[-3], _TYPES[path.parts[-2]], int(path.stem)): path.read_text()
            for path in self.pve.glob("nodes/*/*/*.conf")
        }
        assert sorted(vmid for _, _, vmid in confs) == sorted(vmid for _, _, vmid in before), (
            "a guest was lost or duplicated"
        )
        self.cluster.shared.confs = dict(sorted(confs.items()))
        for node, _, vmid in confs.keys() - before.keys():
            self.world[node].vms.setdefault(vmid, "stopped")
            for other in self.world.nodes.values():
                if other.name != node and other.vms.get(vmid) == "stopped":
                    del other.vms[vmid]

    def _tasks(self, name: str) -> str:
        shell = detached.SOURCES[0].shell.replace("/var/lib/pvefleet", str(self.root / "nodes" / name / "pvefleet"))
        path = f"{self.root / 'shims'}:/usr/bin:/bin"
        result = subprocess.run(
            ["/bin/sh", "-c", shell], capture_output=True, env={"PATH": path}, timeout=HANG_TIMEOUT_SECONDS, check=False
        )
        moves = (_MIGRATION_TASK.format(vmid) for vmid, node in self.leaving.items() if node == name)
        return result.stdout.decode() + "".join(moves)


def make_failback_stage(directory: Path) -> FailoverStage:
    """Return a cluster to which pve02 has returned after a failover.

    Its guests run on pve03, and replication to pve02 is disabled. The old disk of VM 100 has unreplicated data.
    """
    world = FailoverWorld()
    world["pve02"].unreachable, world["pve02"].corosync = None, "running"
    for vmid in (100, 101):
        world.vm(vmid, "pve03", f"scsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        world.job(f"{vmid}-0", "pve02", on="pve03", exists=False, disable=True)
        add_replicas(world, vmid, "pve02", "pve03")
    world.pools.volume("pve02", "vm-100-disk-0", written=5 * 2**20)
    return FailoverStage(directory, world, apply_failover_command, dead=set())
