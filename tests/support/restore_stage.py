"""An in-memory cluster for guest restores. /etc/pve and the ZFS pools are directories, and all scripts really run."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from pvefleet.core.node import CommandResult
from pvefleet.facts.archive_configs import parse_archive_config
from pvefleet.facts.held_guests import RECORD
from pvefleet.facts.observation import Problem, ProblemKind, Seen
from pvefleet.facts.takeovers import DIRECTORY
from pvefleet.recovery.guest_restore import choice
from pvefleet.recovery.guest_restore.options import RestoreOptions
from pvefleet.recovery.guest_restore.procedure import RestoreGuests
from pvefleet.recovery.guest_restore.selection import selected_vmids, source_findings
from tests.support import drain_stage
from tests.support.drain_stage import CRM_ROUND_SECONDS, DrainStage, DrainWorld
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import HOUR, vm_config
from tests.support.in_memory.state.pools import DATA, Volume
from tests.support.stage import Stage
from tests.support.task_queue_shim import python3_shim

KEY = "20261121032104"

_ZFS = """\
#!/bin/sh
cd "$STAGE_NODE/zfs" || exit
case $1 in
list) test "$5" = rpool/data || test -e "${5##*/}" ;;
set) test -e "${3##*/}" && echo "$2 ${3##*/}" >>../properties ;;
rename) test ! -e "${3##*/}" && mv "${2##*/}" "${3##*/}" ;;
*) exit 2 ;;
esac
"""
_ZSTD = '#!/bin/sh\n[ ! -e "$3.damaged" ] || { echo "$3 : Read error (39) : premature end " >&2; exit 1; }\n'
_PVESM = """\
#!/bin/sh
[ "$1" != path ] || echo "$STAGE_NODE/../../archives/${2##*/}"
"""
_LIST_VOLUMES = """\
#!/bin/sh
case $* in *vdisk_list*) shift 2 ;; *) exec /usr/bin/perl "$@" ;; esac
[ ! -e "$STAGE_NODE/offline" ] || { echo "storage '$1' is not online" >&2; exit 255; }
{ ls "$STAGE_NODE/zfs"; cat "$STAGE_NODE/other-volumes" 2>/dev/null; } | sed -En "s/^(vm|subvol)-$2-.*/$1:&/p"
"""
# Like the real command, it replaces the firewall rules first, and leaves a placeholder after a failure.
_QMRESTORE = """\
#!/bin/sh
cd "$STAGE_NODE/../.." || exit
archive=archives/${1##*/} config=pve/nodes/$STAGE_NAME/qemu-server/$2.conf number=0
! ls pve/nodes/*/*/"$2.conf" >/dev/null 2>&1 || { echo "VM $2 already exists" >&2; exit 255; }
echo "qmrestore $*" >>"$STAGE_ASKED"
echo "memory: 128" >"$config"
echo "from the backup" >"pve/firewall/$2.fw"
[ ! -e "$archive.damaged" ] || { echo "vma: restore failed - short vma extent (9 < 38)" >&2; exit 255; }
while [ -e "$STAGE_NODE/zfs/vm-$2-disk-$number" ]; do number=$((number + 1)); done
echo "${1##*/}" >"$STAGE_NODE/zfs/vm-$2-disk-$number"
sed "/^#/d; s/vm-[0-9]*-disk-0/vm-$2-disk-$number/" "$archive" >"$config"
"""
_OVERRIDES = """\
override() {
  config=$1
  while [ $# -gt 1 ]; do
    shift
    case $1 in --onboot | --net[0-9]) sed -i "/^${1#--}: /d" "$config" && echo "${1#--}: $2" >>"$config" ;; esac
  done
}
"""
_QM_CREATE = f"""\
{_OVERRIDES}\
if [ "$1 $3" = "create --archive" ]; then
  "${{0%/*}}/qmrestore" "$4" "$2" && override "$STAGE_NODE/../../pve/nodes/$STAGE_NAME/qemu-server/$2.conf" "$@"
  exit
fi
"""
_PCT_RESTORE = """\
if [ "$1" = restore ]; then
  cd "$STAGE_NODE/../.." || exit
  number=0
  ! ls pve/nodes/*/*/"$2.conf" >/dev/null 2>&1 || { echo "CT $2 already exists" >&2; exit 255; }
  echo "pct $*" >>"$STAGE_ASKED"
  while [ -e "$STAGE_NODE/zfs/subvol-$2-disk-$number" ]; do number=$((number + 1)); done
  echo "${3##*/}" >"$STAGE_NODE/zfs/subvol-$2-disk-$number"
  sed "s/subvol-[0-9]*-disk-0/subvol-$2-disk-$number/" "archives/${3##*/}" >"pve/nodes/$STAGE_NAME/lxc/$2.conf"
  override "pve/nodes/$STAGE_NAME/lxc/$2.conf" "$@"
  exit
fi
"""


class RestoreWorld(DrainWorld):
    """Three healthy nodes with backup storages.

    Attributes:
        archives: the content of each backup by volume ID; None if it cannot be extracted.
        listings: the backups that each node lists, by node and storage.
    """

    def restore(self, guests: str, **options: Any) -> RestoreGuests:
        """Return the procedure as the command builds it."""
        facts, parsed = self.facts(*choice.READS), RestoreOptions(guests, **options)
        vmids = selected_vmids(facts, parsed)
        configs = {
            point: Seen("pvesm", parse_archive_config(point.type, text))
            if (text := self.archives[point.volid])
            else Seen("pvesm", problem=Problem(ProblemKind.FAILED, "unsupported format"))
            for point in choice.points_to_read(facts, vmids, parsed)
        }
        down = tuple(node.name for node in self.nodes.values() if node.corosync != "running")
        chosen = choice.choose_backups(facts, parsed, vmids, configs)
        remarks = (*chosen.remarks, *source_findings(facts, parsed, vmids, None))
        return RestoreGuests(parsed, replace(chosen, remarks=remarks), KEY, down)


@dataclass
class RestoreStage(DrainStage):
    """The cluster of a :class:`RestoreWorld`. A volume is a file whose content names the origin of its data."""

    _volumes: dict[str, Volume] = field(default_factory=dict)

    def __post_init__(self) -> None:
        DrainStage.__post_init__(self)
        queue = self.root / "shims" / "queue"
        python = f'#!/bin/sh\n[ "$3" != -c ] || exec {sys.executable} "$@"\nexec {queue} "$@"\n'
        shims = {"zfs": _ZFS, "zstd": _ZSTD, "pvesm": _PVESM, "perl": _LIST_VOLUMES, "qmrestore": _QMRESTORE}
        for name, text in (shims | {"python3": python, "queue": python3_shim()}).items():
            (self.root / "shims" / name).write_text(text)
            (self.root / "shims" / name).chmod(0o755)
        for name, text in (("qm", _QM_CREATE), ("pct", _OVERRIDES + _PCT_RESTORE)):
            shim = self.root / "shims" / name
            shim.write_text(shim.read_text().replace("\n", f"\n{text}", 1))
        (self.pve / "firewall").mkdir(parents=True)
        (self.root / "archives").mkdir()
        self.write_archives()
        for node in self.world.nodes:
            (pool := self.root / "nodes" / node / "zfs").mkdir(parents=True)
            for dataset, volume in self.cluster.pools.volumes.setdefault(node, {}).items():
                name = dataset.rpartition("/")[2]
                (pool / name).write_text(f"{name} of {node}\n")
                self._volumes[f"{name} of {node}"] = volume

    @property
    def restore_world(self) -> RestoreWorld:
        """The cluster model, typed as a :class:`RestoreWorld`."""
        assert isinstance(self.world, RestoreWorld)
        return self.world

    def write_archives(self) -> None:
        """Create a file for each backup in the cluster model."""
        for volid, text in self.restore_world.archives.items():
            (self.root / "archives" / volid.rpartition("/")[2]).write_text(text or "")

    def truncate(self, volid: str) -> None:
        """Damage the disk data of a backup. The guest configuration in the backup stays readable."""
        (self.root / "archives" / f"{volid.rpartition('/')[2]}.damaged").touch()

    def data(self, node: str) -> dict[str, str]:
        """Return where the data of each volume on *node* came from, by the volume's name."""
        return {file.name: file.read_text().strip() for file in sorted((self.root / "nodes" / node / "zfs").iterdir())}

    def write_volumes(self) -> None:
        """Make the files match the volumes of the cluster model, after a test has changed those."""
        for node in self.world.nodes:
            pool, origins = self.root / "nodes" / node / "zfs", self.data(node)
            for name in origins:
                (pool / name).unlink()
            for dataset, volume in self.cluster.pools.volumes.get(node, {}).items():
                name = dataset.rpartition("/")[2]
                origin = origins.get(name, f"{name} of {node}")
                (pool / name).write_text(f"{origin}\n")
                self._volumes[origin] = volume

    def run_script(self, name: str, argv: Sequence[str], text: str) -> CommandResult:
        """Run a script on a node, and update the cluster model from the files that the script has changed."""
        world, node_directory = self.restore_world, self.root / "nodes" / name
        running = [vmid for vmid, status in (world[name].vms | world[name].containers).items() if status == "running"]
        (node_directory / "running").write_text("".join(f"{vmid}\n" for vmid in running))
        (node_directory / "sockets").write_text("".join(f"@/var/lib/lxc/{vmid}/command\n" for vmid in running))
        self._write_files(name)
        resources, jobs = world.ha.resources, self.pve / "replication.cfg"
        jobs.write_text(world.cfg or "")
        text = text.replace("/etc/pve/local", f"{self.pve}/nodes/{name}").replace(
            "/proc/net/unix", f"{node_directory}/sockets"
        )
        text = re.sub(r"/etc/pve(?!/priv/lock)", str(self.pve), text).replace(
            "/run/qemu-server", f"{node_directory}/pids"
        )
        text = text.replace("int(lock.stat().st_mtime)", str(int(self.now)))
        result = Stage.run_script(self, name, argv, text)
        world.cfg = jobs.read_text() or None
        if (edited := (self.pve / "ha" / "resources.cfg").read_text()) != resources:
            world.ha.resources = edited
            for vmid in re.findall(r"^vm: (\d+)", edited, re.MULTILINE):
                self.call_later(CRM_ROUND_SECONDS, partial(self.apply_ha_state, f"vm:{vmid}"))
        self.read_cluster()
        world.pools.volumes[name] = {
            f"{DATA}/{volume}": self._volumes.get(origin) or Volume() for volume, origin in self.data(name).items()
        }
        if (node_directory / "pvefleet" / "tasks").exists():
            world[name].overrides["detached-tasks"] = (0, self._tasks(name), "")
        return result

    def read_cluster(self) -> None:
        """Update the cluster model from the files in /etc/pve."""
        files = sorted(self.pve.glob("nodes/*/*/*.conf"))
        types = {"qemu-server": "qemu", "lxc": "lxc"}
        confs = {(path.parts[-3], types[path.parts[-2]], int(path.stem)): path.read_text() for path in files}
        self.cluster.shared.confs = confs
        record = self.pve / Path(RECORD).name
        takeovers = "".join(path.read_text() for path in sorted(self.pve.glob(f"{Path(DIRECTORY).name}/*.json")))
        for node in self.world.nodes.values():
            node.overrides["takeovers"] = (0, takeovers, "")
            node.overrides["held-guests"] = (0, record.read_text() if record.exists() else "", "")
            node.vms, node.containers = (
                {vmid: "stopped" for *place, vmid in confs if place == [node.name, kind]}
                | {vmid: status for vmid, status in statuses.items() if status == "running"}
                for kind, statuses in (("qemu", node.vms), ("lxc", node.containers))
            )


def damaged_world() -> RestoreWorld:
    """Return a cluster with three guests to restore, which start in the order 102, 100, 101.

    VM 100 on pve01 is an HA resource in the error state, with a replica on pve02. VM 101 on pve02 has lost its disk.
    VM 102 was deleted.
    """
    world = RestoreWorld()
    first = vm_config(100, "startup: order=2\n")
    world.vm(100, "pve01", first)
    world.add("vm:100", "pve01", state="error", running=False, max_restart=3)
    world.job("100-0", "pve02")
    world.pools.snapshot("vm-100-disk-0", f"__replicate_100-0_{int(NOW) - 2 * HOUR}__", 2 * HOUR, "pve01", "pve02")
    world.backup(100, f"name: vm100\n{first}")
    world.vm(101, "pve02", vm_config(101, "onboot: 1\n"))
    world.backup(101, f"name: vm101\n{vm_config(101, 'onboot: 1')}\n")
    world.backup(102, f"name: vm102\n{vm_config(102, 'onboot: 1')}\nstartup: order=1,up=20\n", node="pve03")
    return world


def damaged_container_world() -> RestoreWorld:
    """Return a cluster in which the stopped container 103 on pve01 still has its volume, and has a backup."""
    world, config = RestoreWorld(), "memory: 512\nonboot: 1\nrootfs: local-zfs:subvol-103-disk-0,size=4G\n"
    world.ct(103, "pve01", config)
    world.pools.volume("pve01", "subvol-103-disk-0")
    world.backup(103, f"hostname: ct103\n{config}")
    return world


def make_restore_stage(directory: Path, world: RestoreWorld | None = None) -> RestoreStage:
    """Return an in-memory cluster for *world*, by default :func:`damaged_world`."""
    return RestoreStage(directory, world or damaged_world(), drain_stage.apply_drain_command)
