"""The site of a history in memory. Only ``local-zfs`` has data there, so a moved disk stays on that storage."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

from lab.pve import guest_config
from lab.pve.cfs import CommandError
from pvefleet.cli.change import ChangeOptions
from pvefleet.core.errors import Refused
from pvefleet.facts.runs.last_shutdown import MARKER_FILE
from pvefleet.features.cluster_power import auto_start_command
from pvefleet.features.membership import connectivity
from pvefleet.features.membership.preflight_records import Pairs, Participant
from pvefleet.features.recovery.backup.contents import Backup
from pvefleet.features.recovery.database import backup_file_command
from pvefleet.features.recovery.node_restore import command as restore_command
from tests.advice.clusters import prepare_world
from tests.advice.memory_backend import MemoryBackend
from tests.ageing.history import STANDBY, Guest, History, Kind
from tests.ageing.memory_hosts import AUTHORITY, Hosts
from tests.ageing.site import (
    BACKUP_JOB,
    BACKUPS,
    OFFSITE,
    POOL,
    STANDBY_TABLE,
    Instance,
    Observation,
    Stamp,
    is_left_out,
)
from tests.support.conf_stage import AUTHORIZED_KEYS
from tests.support.in_memory.call import Call
from tests.support.in_memory.programs import guests, replication
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.state.guests import Copy
from tests.support.in_memory.state.pools import DATA, GIB, Volume
from tests.support.in_memory.state.storages import LOCAL_STORAGES
from tests.support.in_memory.world import World
from tests.support.network import Network

_DISK_KEY = re.compile(r"scsi\d+|rootfs")
_SECONDS_BETWEEN_CHANGES = 15.0
_PROBE_ALL_PAIRS = connectivity.probe_all_pairs


def _new_world(name: str, nodes: tuple[str, ...], storages: tuple[str, ...]) -> World:
    shares = (f"\nnfs: {nfs}\n\tpath /mnt/pve/{nfs}\n\tserver 192.0.2.99\n\tcontent backup\n" for nfs in storages)
    world = World(names=nodes, name=name, storages=LOCAL_STORAGES + "".join(shares))
    prepare_world(world)
    world.nas, world.backup_storages = [], {storage: BackupStorage("nfs") for storage in storages}
    world.shared.files[AUTHORIZED_KEYS] = "".join(f"ssh-rsa AAAAuser{node[-1]} root@{node}\n" for node in nodes)
    return world


def _probe_all_pairs(participants: Sequence[Participant], *_: object, **__: object) -> Pairs:
    with patch.object(connectivity, "probe_all_pairs", _PROBE_ALL_PAIRS):
        return Network().probe_all_pairs(participants)


class MemorySite(MemoryBackend):
    """Ordinary changes edit the cluster model. A stamp is a negative number among the writes of a volume."""

    lists_links = True

    def __init__(self, directory: Path, history: History) -> None:
        has_standby = history.kind is Kind.TAKEOVER
        storages = (BACKUPS, OFFSITE) if has_standby else (BACKUPS,)
        super().__init__(directory, _new_world("prod", history.nodes, storages))
        for node in self.model.nodes.values():
            node.authority = AUTHORITY
        self.model.user_cfg = POOL
        self.model.shared.files |= {"user.cfg": POOL, "jobs.cfg": BACKUP_JOB}
        if has_standby:
            self.add_cluster(_new_world("dr", (STANDBY,), storages))
            self.settings = STANDBY_TABLE
        self.hosts = Hosts(self.stage)
        self._backup: Backup | None = None
        self._copies_at_power_off: dict[str, Copy] = {}
        self._stamps: list[Stamp] = []
        self._archives: dict[str, dict[str, frozenset[int]]] = {}
        """The writes of each disk in each archive, by the archive's name and the disk's key."""
        for stage in self.stages:
            # The oracle judges the data and the processes, as it does on a lab.
            stage.violations = []
            stage.on(r"^systemctl stop \d+\.scope$", _stop_scope)
            stage.after("^(qm create|qmrestore|pct restore) ", self._fill_restored_disks)

    @contextmanager
    def _in_memory(self, argv: list[str]) -> Iterator[None]:
        for stage in self.stages:
            stage.world.backup_clock = int(stage.now)
        backup_file_command._open.cache_clear()
        with (
            super()._in_memory(argv),
            patch.object(restore_command, "open_backup", lambda *_, **__: self._backup),
            patch.object(backup_file_command, "open_backup", lambda *_, **__: self._backup),
            patch.object(restore_command, "_corosync_files", lambda _, name: self.hosts.corosync_files(name)),
            patch.object(connectivity, "probe_all_pairs", _probe_all_pairs),
            patch.object(auto_start_command, "WAIT_REASON_FILE", str(self.directory / "wait-reason")),
        ):
            yield

    def export_cluster(self, name: str) -> None:
        self.environment.variables["PVEFLEET_CLUSTER"] = name

    def native(self, node: str, command: str) -> int:
        if not re.search(r"^(mv|test) |\$\(|>", command):
            return super().native(node, command)
        return self.stage_of(node).run_script(node, ("/bin/sh", "-c", command), "").exit

    # What exists

    def _stamp_of(self, writes: frozenset[int]) -> Stamp | None:
        return self._stamps[-min(writes) - 1] if writes and min(writes) < 0 else None

    def _attached(self, world: World, node: str, text: str) -> dict[str, Volume | None]:
        options, volumes = guest_config.parse(text).options, world.pools.volumes.get(node, {})
        return {key: volumes.get(_dataset(options[key])) for key in options if _DISK_KEY.fullmatch(key)}

    def _disks(self, vmid: int, node: str) -> dict[str, Volume | None]:
        world = self.stage_of(node).world
        return self._attached(world, node, world.shared.confs[world.place(vmid)])

    def observe(self) -> Observation:
        instances, contents = [], {"": [writes for disks in self._archives.values() for writes in disks.values()]}
        for world in (stage.world for stage in self.stages):
            for name in (name for name in world.listed if world[name].is_powered):
                contents[name] = [volume.writes for volume in world.pools.volumes.get(name, {}).values()]
                own = ((place[2], text) for place, text in world.copy_of(name).confs.items() if place[0] == name)
                instances += [self._instance(world, name, vmid, text) for vmid, text in own]
        stamps = {name: frozenset(filter(None, map(self._stamp_of, found))) for name, found in contents.items()}
        return Observation(instances, stamps, frozenset(vmid for vmid, _ in self.processes()))

    def _instance(self, world: World, node: str, vmid: int, text: str) -> Instance:
        attached = self._attached(world, node, text)
        disks = {key: volume and self._stamp_of(volume.writes) for key, volume in attached.items()}
        is_disabled = {
            "onboot": "onboot: 1" not in text,
            "HA": re.search(rf": {vmid}\n(\t.*\n)*\tstate (?!started)", world.ha.resources),
            "backups": is_left_out(world.copy_of(node).files.get("jobs.cfg", ""), vmid),
            "replication": any(job.is_disabled for job in world.replication_jobs.values() if job.guest == vmid),
        }
        disabled = frozenset(name for name in is_disabled if is_disabled[name])
        return Instance(vmid, node, vmid in world[node].running_guests, disks, disabled)

    def processes(self) -> list[tuple[int, str]]:
        nodes = (node for stage in self.stages for node in stage.world.nodes.values())
        return [(vmid, node.name) for node in nodes for vmid in node.running_guests]

    # Ordinary changes

    def _allocate(self, world: World, node: str, vmid: int, prefix: str = "vm") -> str:
        volumes = world.pools.volumes.setdefault(node, {})
        names = (f"{prefix}-{vmid}-disk-{number}" for number in itertools.count())
        name = next(name for name in names if f"{DATA}/{name}" not in volumes)
        volumes[f"{DATA}/{name}"] = Volume(size=None) if prefix == "subvol" else Volume()
        return f"local-zfs:{name},size=4G"

    def _set(self, vmid: int, node: str, **options: str) -> None:
        world = self.stage_of(node).world
        config = world.config(vmid)
        config.options |= options
        world.save(vmid, config)

    def create(self, guest: Guest) -> None:
        world, vmid, node, serial = self.model, guest.vmid, guest.node, len(self._stamps)
        mac, text = f"BC:24:11:00:00:{serial:02X}", "memory: 128\n" + "onboot: 1\n" * guest.onboot
        if guest.is_container:
            text += (
                f"net0: name=eth0,bridge=vmbr0,hwaddr={mac}\nrootfs: {self._allocate(world, node, vmid, 'subvol')}\n"
            )
            text = f"hostname: ct{vmid}\n{text}"
        else:
            text += f"name: vm{vmid}\nnet0: virtio={mac},bridge=vmbr0\nscsi0: {self._allocate(world, node, vmid)}\n"
            text += f"smbios1: uuid=00000000-0000-0000-0000-{serial:012d}\n"
        world.shared.confs[node, "lxc" if guest.is_container else "qemu", vmid] = text
        world.update_guest_lists(vmid)
        if guest.runs:
            guests.start(self.stage, node, vmid)
        if guest.replica:
            self.stage.run(node, f"pvesr create-local-job {vmid}-0 {guest.replica} --schedule yearly")
        if guest.is_ha:
            self.stage.run(node, f"ha-manager add {world.sid(vmid)}")
            self.wait(40.0)

    def destroy(self, vmid: int, node: str) -> None:
        stage = self.stage_of(node)
        world, jobs = stage.world, stage.world.replication_jobs
        guests.stop(stage, node, vmid)
        names = re.findall(r"local-zfs:([\w-]+)", world.shared.confs.pop(world.place(vmid)))
        for host, name in itertools.product([node, *(job.target for job in jobs.values() if job.guest == vmid)], names):
            world.pools.volumes.get(host, {}).pop(f"{DATA}/{name}", None)
        world.replication_jobs = {key: job for key, job in jobs.items() if job.guest != vmid}
        world.states.get(node, {}).pop(str(vmid), None)
        world.update_guest_lists(vmid)
        world.finished_task(node, "qmdestroy", vmid, at=stage.now)

    def migrate(self, vmid: int, node: str, target: str) -> None:
        self.stage.wait_for(node, guests.migrate(self.stage, node, vmid, target))
        # The model migrates only the attached disks.
        volumes, is_replicated = self.model.pools.volumes, f"{vmid}-0" in self.model.replication_jobs
        for key, value in self.model.config(vmid).options.items():
            if key.startswith("unused"):
                old = volumes[node][_dataset(value)] if is_replicated else volumes[node].pop(_dataset(value))
                volumes[target][_dataset(value)] = replace(old, snapshots=list(old.snapshots))

    def back_up(self, vmid: int, node: str) -> None:
        own = self.stage_of(node).world
        text = re.sub(r"(?m)^unused\d+:.*\n", "", own.shared.confs[own.place(vmid)])
        self.wait(2.0)
        for stage in self.stages:
            stage.world.backup_clock = int(stage.now)
            volid = stage.world.backup(vmid, text, age=0, storage=BACKUPS if stage.world is own else OFFSITE)
            disks = self._disks(vmid, node)
            self._archives[volid.rpartition("/")[2]] = {key: disk.writes for key, disk in disks.items()}

    def _fill_restored_disks(self, call: Call) -> None:
        vmid = next(int(argument) for argument in call.argv if argument.isdecimal())
        for key, volume in self._disks(vmid, call.name).items():
            volume.writes = self._archives[volume.origin][key]

    def add_disk(self, vmid: int, node: str) -> None:
        key = f"scsi{len(self._disks(vmid, node))}"
        self._set(vmid, node, **{key: self._allocate(self.stage_of(node).world, node, vmid)})

    def move_disk(self, vmid: int, node: str) -> None:
        world = self.stage_of(node).world
        options, old = world.config(vmid).options, self._disks(vmid, node)["scsi0"]
        unused = f"unused{sum(key.startswith('unused') for key in options)}"
        volid, _, size = self._allocate(world, node, vmid).partition(",")[0], *options["scsi0"].partition(",")[1:]
        self._set(vmid, node, **{"scsi0": f"{volid},{size}", unused: options["scsi0"].partition(",")[0]})
        new = self._disks(vmid, node)["scsi0"]
        new.writes, new.size = old.writes, old.size

    def resize_disk(self, vmid: int, node: str) -> None:
        volume, value = self._disks(vmid, node)["scsi0"], self.stage_of(node).world.config(vmid).options["scsi0"]
        volume.size += GIB
        self._set(vmid, node, scsi0=re.sub(r"size=\w+", f"size={volume.size // GIB}G", value))

    def write(self, vmid: int, node: str, number: int) -> list[Stamp]:
        count = len(self._stamps)
        for key, volume in self._disks(vmid, node).items():
            self._stamps.append(Stamp(vmid, key, number))
            volume.writes, volume.written = volume.writes | {-len(self._stamps)}, volume.written + 4096
            volume.files = "changed" if volume.size is None and volume.snapshots else ""
        self.wait(_SECONDS_BETWEEN_CHANGES)
        return self._stamps[count:]

    def replicate(self, node: str, vmid: int = 0) -> None:
        if node not in self.model.listed or not self.model.is_writable(node):
            return
        self.wait(self.stage.seconds["replication"])
        for job in replication.adopt_jobs(self.model, node):
            if vmid in (0, job.guest) and not job.is_disabled:
                with suppress(CommandError):
                    self.stage.wait_for(node, replication.run_job(self.stage, job))

    # Checkpoints and failures

    def back_up_configuration(self) -> str:
        self._backup = self.hosts.back_up()
        return str(self.directory / "saved.tar.gz")

    def install_agents(self) -> None:
        for name in self.model.nodes:
            directory = self.stage.node(name) / "pvefleet"
            (directory / "agent").mkdir(parents=True)
            (directory / "agent" / "if-due").write_text(str(directory / Path(MARKER_FILE).name))

    def run_agents(self) -> None:
        for name in self.model.nodes:
            self.wait(60.0)
            with self._in_memory(["pvefleet", "cluster.start", "--auto"]), suppress(Refused):
                fleet = replace(self.fleet(), cluster=self.model.name, origin_node=name, is_for_report=False)
                auto_start_command.start_if_requested(fleet, ChangeOptions())

    def power_off(self, *nodes: str) -> None:
        for node in nodes:
            copy = self.model.copy_of(node)
            self._copies_at_power_off[node] = Copy(dict(copy.confs), dict(copy.files))
            self.stage.power_off(node)
        self.wait(120.0)

    def power_on(self, *nodes: str) -> None:
        self.wait(60.0)
        for node in self.model.standalone_nodes.intersection(nodes):
            # A removed node has missed all changes since it was powered off.
            self.model.own[node] = copy = self._copies_at_power_off[node]
            for owner, kind, vmid in copy.confs:
                if owner == node:
                    (self.model[node].vms if kind == "qemu" else self.model[node].containers)[vmid] = "stopped"
        self.stage.power_on(*nodes)
        self.wait(90.0)

    def reinstall(self, node: str, *, keeps_disks: bool) -> None:
        self.hosts.reinstall(node, keeps_disks=keeps_disks)

    def damage_database(self, node: str) -> None:
        self.hosts.damage_database(node)

    def unlist(self, node: str) -> None:
        self.model.listed.remove(node)


def _stop_scope(call: Call) -> str:
    guests.stop(call.stage, call.name, int(call.argv[2].removesuffix(".scope")))
    return ""


def _dataset(value: str) -> str:
    return f"{DATA}/{value.partition(':')[2].partition(',')[0]}"
