"""An in-memory cluster with a ledger of its guests' writes, and an operator who follows only last lines."""

from __future__ import annotations

import re
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from unittest.mock import patch

from lab.pve.cfs import CommandError
from pvefleet.cli.fleet import Fleet
from tests.advice import memory_backend
from tests.advice.clusters import prepare_world
from tests.advice.follower import DeadEnd, Loop, TooManyCommands
from tests.journeys.operator import STATUS, Operator
from tests.support.in_memory.programs import guests as native
from tests.support.in_memory.programs import replication
from tests.support.in_memory.state.backups import BackupStorage
from tests.support.in_memory.state.pools import Volume
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World

STORAGES = (
    "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\npbs: pbs\n\tcontent backup\n\n"
    "zfspool: local-zfs\n\tcontent images,rootdir\n\tpool rpool/data\n\n"
    "nfs: nas\n\tcontent images,rootdir\n\tpath /mnt/pve/nas\n\tserver 192.0.2.200\n\texport /guests\n"
)


@dataclass
class Guest:
    vmid: int
    kind: str
    is_ct: bool = False
    is_ha: bool = False
    onboot: bool = False
    should_run: bool | None = True  # None: nobody can know, because the node rebooted unseen


class Pause(Exception):
    """The operator is interrupted between two commands."""


class Site(memory_backend.MemoryBackend):
    """A cluster with a ledger of its guests' writes."""

    def __init__(self, directory, nodes=3, *, qdevice=False, bmc=False):
        world = World(nodes, storages=STORAGES)
        world.device = QDeviceModel() if qdevice else None
        prepare_world(world)
        super().__init__(directory, world)
        self.has_bmcs = bmc
        world.backup_storages["pbs"], world.backup_jobs["nightly"] = BackupStorage(), "all 1;storage pbs"
        world.storage_contents = {node: {("nas", "nfs"): ()} for node in world.nodes}
        self.stage.violations = []
        self.stage.after("^(qm create|qmrestore|pct restore) ", self._fill_restored)
        self.guests, self.archives, self.log, self.faults = {}, {}, [], []
        self.known, self.lineage, self.may_fork, self.forks = {}, {}, set(), []
        self.off, self.commands, self.budget, self.last = {}, 0, None, ""
        self.polls = 0
        steal = self.stage.ha.steal

        def noting_steal(sid, source, target):
            self.may_fork.add(int(sid[3:]))
            self.note(f"HA recovers {sid} from {source} to {target}")
            steal(sid, source, target)

        self.stage.ha.steal = noting_steal

    def note(self, text):
        self.log.append(f"### {self.stage.now - 1_795_000_000:.0f} s: {text}")

    @contextmanager
    def running(self):
        """Give the model a task history, as real nodes have, and watch every write."""
        start, migrate, shut_down, write = native.start, native.migrate, native.shut_down, native.write
        fan_out, pause = Fleet.fan_out, memory_backend._Environment.pause

        def task(node, vmid, verb):
            kind = f"vz{verb}" if native.is_container(self.model, vmid) else f"qm{verb}".replace("qmm", "qm")
            self.model.finished_task(node, kind, vmid, at=self.stage.now)

        def logged_start(stage, node, vmid, **options):
            start(stage, node, vmid, **options)
            task(node, vmid, "start")

        def logged_migrate(stage, source, vmid, target, **options):
            result = yield from migrate(stage, source, vmid, target, **options)
            task(source, vmid, "migrate")
            if vmid in self.model[target].vms and target in self.model.nodes_running(vmid):
                task(target, vmid, "start")
            return result

        def logged_shut_down(stage, node, vmid, timeout, **options):
            result = yield from shut_down(stage, node, vmid, timeout, **options)
            task(node, vmid, "shutdown")
            return result

        def watched_write(world, number):
            write(world, number)
            self._watch()

        with ExitStack() as stack:
            for replacement in (
                patch.multiple(native, start=logged_start, migrate=logged_migrate),
                patch.multiple(native, shut_down=logged_shut_down, write=watched_write),
                patch.object(Fleet, "fan_out", lambda *a, seconds, **k: fan_out(*a, seconds=3600.0, **k)),
                patch.object(memory_backend._Environment, "pause", lambda e, s: pause(e, max(s, self._min_pause()))),
            ):
                stack.enter_context(replacement)
            yield self

    def _min_pause(self):
        self.polls += 1
        return 6.0 if self.polls < 25 else 60.0

    # The ledger

    def attached(self, vmid, node):
        return [*self.model.disks(vmid, node).values(), *self.model.plain_disks(vmid, node).values()]

    def volumes(self, vmid):
        pools = self.model.pools.volumes.items()
        found = {(n, d): v for n, volumes in pools for d, v in volumes.items()} | self.model.plain_volumes
        return {key: volume for key, volume in found.items() if f"-{vmid}-disk-" in key[1]}

    def _watch(self):
        for vmid in self.guests:
            for node in self.model.nodes_running(vmid) if self.model.place(vmid) else ():
                writes = frozenset().union(*(disk.writes for disk in self.attached(vmid, node)))
                if missing := self.lineage.get(vmid, frozenset()) - writes:
                    self.forks.append((vmid, node, missing))
                elif all(fork[0] != vmid for fork in self.forks):
                    self.may_fork.discard(vmid)
                self.lineage[vmid] = writes
                self.known[vmid] = self.known.get(vmid, frozenset()) | writes

    def audit(self, cause, screen=""):
        """No write may vanish from all disks. A guest may run without some only after a recovery that said so."""
        if re.search("accept data loss|reset to backup|discard", screen):
            self.may_fork |= {vmid for vmid in self.guests if re.search(rf"(?m)^{vmid} ", screen)}
        for vmid, node, missing in self.forks:
            if vmid not in self.may_fork:
                self.fault("silent-rollback", f"{vmid} runs on {node} without {len(missing)} writes, after: {cause}")
            self.may_fork.discard(vmid)
        self.forks.clear()
        for vmid, known in self.known.items():
            saved = (writes for (owner, writes) in self.archives.values() if owner == vmid)
            present = frozenset().union(*(volume.writes for volume in self.volumes(vmid).values()), *saved)
            if lost := known - present:
                self.fault("destroyed", f"{len(lost)} writes of {vmid} are on no disk, after: {cause}")
                self.known[vmid] = known - lost
        for text in self.stage.violations:
            if "while it was running" in text or "two configurations" in text:
                self.fault("twice", text)
        self.stage.violations.clear()

    def fault(self, kind, text):
        self.faults.append((kind, text))
        self.note(f"FAULT {kind}: {text}")

    def forgotten(self):
        """Return the guests with writes that only a volume holds which is neither attached nor salvaged."""
        found = []
        for vmid, known in self.known.items():
            kept = [v for key, v in self.volumes(vmid).items() if "salvage-" in key[1]]
            kept += self.attached(vmid, self.model.owner(vmid)) if self.model.place(vmid) else []
            if known.difference(*(volume.writes for volume in kept)):
                found.append(vmid)
        return found

    # Native changes

    def add(self, guest, node, targets=(), *, backup=False, prefers_home=False):
        world, vmid = self.model, guest.vmid
        self.guests[vmid] = guest
        prefix = "base" if guest.kind == "template" else "subvol" if guest.is_ct else "vm"
        volid = f"nas:{vmid}/vm-{vmid}-disk-0.raw" if guest.kind == "shared" else f"local-zfs:{prefix}-{vmid}-disk-0"
        text = "memory: 512\n" + "onboot: 1\n" * guest.onboot + "template: 1\n" * (guest.kind == "template")
        text += f"{'rootfs' if guest.is_ct else 'scsi0'}: {volid},size=4G\n"
        (world.ct if guest.is_ct else world.vm)(vmid, node, text)
        if guest.kind == "shared":
            for contents in world.storage_contents.values():
                contents["nas", "nfs"] += (volid[4:],)
            world.plain_volumes["", volid] = Volume()
        else:
            world.add_disks(vmid)
        if guest.should_run:
            native.start(self.stage, node, vmid)
        self.wait(20.0)
        for number, target in enumerate(targets):
            self.stage.run(node, f"pvesr create-local-job {vmid}-{number} {target} --schedule */15")
            self.replicate(vmid)
        if backup:
            self.back_up(vmid)
        if guest.is_ha:
            self.stage.run(node, f"ha-manager add {world.sid(vmid)}")
            if targets:
                nodes = ",".join((f"{node}:2" if prefers_home else node, *targets))
                world.node_affinity(f"keep-{vmid}", world.sid(vmid), nodes, strict=True)
        self.note(f"create {guest} on {node}, jobs to {list(targets)}, {backup=}, {prefers_home=}")

    def replicate(self, vmid):
        for job in replication.adopt_jobs(self.model, self.model.owner(vmid)):
            if job.guest == vmid and not job.is_disabled:
                with suppress(CommandError):
                    self.stage.wait_for(job.source, replication.run_job(self.stage, job))

    def back_up(self, vmid):
        world = self.model
        self.wait(2.0)
        world.backup_clock = int(self.stage.now)
        text = re.sub(r"(?m)^(unused\d+|parent):.*\n", "", world.shared.confs[world.place(vmid)].partition("\n[")[0])
        volid = world.backup(vmid, text.rstrip("\n") + "\n", age=0)
        self.archives[volid.rpartition("/")[2]] = (vmid, self.attached(vmid, world.owner(vmid))[0].writes)

    def _fill_restored(self, call):
        vmid = next(int(argument) for argument in call.argv if argument.isdecimal())
        for volume in self.attached(vmid, call.name):
            volume.writes = self.archives[volume.origin][1]

    def by_hand(self, vmid, verb, rest=""):
        node, program = self.model.owner(vmid), "pct" if self.guests[vmid].is_ct else "qm"
        if verb == "migrate" and self.model.nodes_running(vmid):
            rest += " --restart 1" if program == "pct" else " --online 1 --with-local-disks 1"
        self.note(f"{node}# {program} {verb} {vmid} {rest}")
        try:
            self.stage.run(node, f"{program} {verb} {vmid} {rest}")
        except CommandError as error:
            self.note(f"failed: {error}")
            return False
        self.wait(60.0 if self.guests[vmid].is_ha else 10.0)
        self.audit(f"{program} {verb}")
        return True

    @property
    def up(self):
        return [name for name, node in self.model.nodes.items() if node.is_powered]

    def cut(self, node):
        self.note(f"{node} loses power")
        self.stage.power_off(node)
        self.off[node] = "its power supply has failed"

    def die(self, node, seconds=300.0):
        self.cut(node)
        self.wait(seconds)
        self.audit(f"the failure of {node}")

    def come_back(self, node, seconds=150.0):
        self.note(f"{node} boots")
        self.off.pop(node, None)
        self.stage.power_on(node)
        self.wait(seconds)
        self.audit(f"the return of {node}")

    # The operator

    def on_terminal(self, command, answer):
        if not command.endswith("cluster.status") and self.budget is not None:
            if not self.budget:
                raise Pause
            self.budget -= 1
        self.model.backup_clock, self.polls = int(self.stage.now), 0
        self.commands += 1
        self.log.append(f"$ {command}")
        code, lines = super().on_terminal(command, answer)
        self.log += [*(f"  {line}" for line in lines), f"  [exit code {code}]"]
        self.code, self.screen_text = code, "\n".join(lines)
        self.last = next((line.strip() for line in reversed(lines) if line.strip()), "")
        self.audit(command, self.screen_text)
        return code, lines

    def native(self, node, command):
        self.note(f"advised: {node}# {command}")
        return super().native(node, command)

    def type(self, command, **answers):
        """Type one command, and answer as the operator does. Return its exit code."""
        operator = Operator(self, off=self.off, answers=answers)
        operator._typed = command
        return self.on_terminal(command, operator._answer)[0]

    def turn(self, wish="", *, commands=None):
        """Follow the last lines. Return ``ok``, ``paused``, ``loop``, or ``stop`` if they leave the operator alone."""
        self.budget = commands
        operator = Operator(self, off=self.off, timeout=240.0, max_commands=12, answers={})
        try:
            operator.follow(wish)
            result = "ok" if self.code == 0 and operator.transcript.commands[-1] == STATUS else "stop"
        except Pause:
            result = "paused"
        except (Loop, TooManyCommands):
            result = "loop"
        except DeadEnd as error:
            self.note(str(error).partition("\n")[0])
            result = "crash" if "has crashed" in str(error) else "stop"
        self.budget = None
        self.note(f"the turn ends: {result}")
        return result

    def down_guests(self):
        return [g.vmid for g in self.guests.values() if g.should_run and not self.model.nodes_running(g.vmid)]

    def is_rescuable(self, vmid):
        has_copy = any(node in ("", *self.up) and "salvage-" not in name for node, name in self.volumes(vmid))
        return has_copy or any(owner == vmid for owner, _ in self.archives.values())
