"""The guards of an in-memory cluster. The agent's own code decides and salvages; only its shell script is emulated."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import patch

from pvefleet.core.node import CommandResult
from pvefleet.facts.agent.guard import TAG
from pvefleet.features.agent.guard import command
from pvefleet.features.agent.guard.files import SCRIPT


class Guards:
    """*run* runs a pvefleet command without the operator."""

    def __init__(self, stage, run):
        self.stage, self.world, self._run_command = stage, stage.world, run
        self.holds = {name: {} for name in self.world.nodes}
        """The marks of each held guest, by node and VMID."""
        self.journals = {name: [] for name in self.world.nodes}
        self._owned = {}

    def note_failure(self, name):
        """Remember the guests in the node's own copy of /etc/pve."""
        if self.world[name].is_powered and self.world.ha.lrm_statuses.get(name, {}).get("mode") != "restart":
            jobs = {job.guest for job in self.world.replication_jobs.values()}
            self._owned[name] = [
                vmid for owner, _, vmid in self.world.copy_of(name).confs if owner == name and vmid in jobs
            ]

    def boot(self, name):
        for vmid in self._owned.pop(name, ()):
            disks = [disk for dataset, disk in self.world.disks(vmid, name).items() if "/base" not in dataset]
            for disk in disks:
                self.world.pools.take_snapshot(disk, f"{TAG}-{int(self.stage.now)}", self.stage.now)
                disk.is_held = True
            if disks:
                self.holds[name].setdefault(vmid, set()).add("protected")
                self._log(name, "held", vmid)

    def release_running_guests(self):
        for name, holds in self.holds.items():
            for vmid in [vmid for vmid in holds if vmid in self.world[name].running_guests]:
                if self.world.owner(vmid) == name:
                    self._release(name, vmid, "released", "the guest is running on this node")

    def make_passes(self):
        for name, holds in self.holds.items():
            if holds and self.world[name].is_powered and self.world.is_writable(name):
                guard_data = command.guard_data
                with (
                    patch.object(
                        command,
                        "guard_data",
                        lambda fleet, name=name, real=guard_data: real(replace(fleet, origin_node=name)),
                    ),
                    patch.object(command._Guard, "_run", lambda _, *arguments: self._run(*arguments)),
                ):
                    self._run_command("pvefleet node.record --guard")

    def _run(self, name, *argv):
        out = ""
        match argv:
            case ("/bin/sh", script, verb, vmid, *rest) if script == SCRIPT:
                self._script(name, verb, vmid, *rest)
            case ("zfs", "get", *_, written, dataset):
                disk = self.world.pools.volumes[name][dataset]
                out = str(len(disk.writes - self.world.pools.writes_in(disk, written.partition("@")[2])))
            case ("zfs", "destroy", snapshot):
                disk = self.world.pools.volumes[name][snapshot.partition("@")[0]]
                disk.snapshots = [found for found in disk.snapshots if not snapshot.endswith(f"@{found[0]}")]
            case ("pvesr", *_):
                self.stage.run(name, " ".join(argv))
            case _:
                raise AssertionError(f"the guard has run {argv}")
        return CommandResult(0, out.encode(), b"")

    def _script(self, name, verb, vmid, *rest):
        marks = self.holds[name][int(vmid)]
        if verb == "release":
            self._release(name, int(vmid), *rest)
        elif verb == "block" and "blocked" not in marks:
            marks.add("blocked")
            self._log(name, "blocked", vmid, *rest)
        elif verb == "suspend":
            marks.add("failback")
            self.stage.run(name, f"ha-manager set {rest[0]} --failback 0")
            self._log(name, "failback-off", vmid)

    def _release(self, name, vmid, action, reason):
        marks, kept = self.holds[name].pop(vmid), []
        for dataset, disk in self.world.pools.volumes.get(name, {}).items():
            if f"-{vmid}-" in dataset and disk.is_held:
                self.world.pools.delete_snapshots(disk, TAG)
                disk.is_held = False
                kept += [dataset] * ("/salvage-" in dataset)
        if "failback" in marks:
            self.stage.run(name, f"ha-manager set {self.world.sid(vmid)} --failback 1")
        for entry in [("kept", vmid, dataset) for dataset in kept] or [(action, vmid, reason)]:
            self._log(name, *entry)

    def _log(self, name, *fields):
        self.journals[name].append(" ".join(map(str, (int(self.stage.now), *fields))))
        holds = (f"holds {vmid} {' '.join(sorted(marks))}" for vmid, marks in self.holds[name].items())
        self.world[name].outputs["guard"] = (0, "\n".join(("on", *holds, *self.journals[name], "")), "")
