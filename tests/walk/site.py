"""An in-memory cluster whose nodes fail, with a ledger of its guests, and an operator who follows only last lines."""

from __future__ import annotations

import re
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from unittest.mock import patch

from lab.pve.cfs import CommandError
from pvefleet.cli.fleet import Fleet
from pvefleet.core.evidence import ProbeSign
from tests.advice import memory_backend
from tests.advice.clusters import prepare_world
from tests.advice.follower import DeadEnd, Loop, TooManyCommands
from tests.journeys.operator import STATUS, Operator
from tests.support.in_memory.node import NOW
from tests.support.in_memory.programs import guests as native
from tests.support.in_memory.programs import power, replication
from tests.support.in_memory.programs.ha import ROUND_SECONDS
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.walk import storage
from tests.walk.black_boxes import BlackBoxes
from tests.walk.guards import Guards
from tests.walk.judge import Turn, names_manual_action
from tests.walk.ledger import Guest, Ledger
from tests.walk.outages import Outages
from tests.walk.task_history import logging_tasks

__all__ = ["Guest", "Site"]

_ASKS_TO_POWER_OFF = r"\b(power|switch|turn) (off {node}|({node}|it) off)\b"
_GUARD_SECONDS = 100.0
_ASKS_TO_UNPLUG = r"Manual action: Unplug all power cables of (\w+)"


class Pause(Exception):
    """The operator is interrupted between two commands."""


class OutOfReach(Exception):
    """The last line asks the operator to switch a node off, but the operator is not on site."""


class Site(memory_backend.MemoryBackend):
    """A cluster and its operator. Use it within :meth:`running`.

    Attributes:
        budget: how many commands other than the status the operator may still run in this turn; None for any number.
        may_switch_off: whether the operator switches an isolated node off if the last line asks for that.
        waits: by command, the longest time in seconds for which it has changed nothing while a node was dead.
    """

    def __init__(self, directory, nodes=3, *, qdevice=False, bmc=False, agent=False, lvm=False, guard=False):
        world = World(nodes)
        world.lists_boot_tasks = True
        world.device = QDeviceModel() if qdevice else None
        prepare_world(world)
        storage.add_storages(world, is_lvm=lvm)
        super().__init__(directory, world)
        self.has_bmcs, self.may_switch_off, self.budget = bmc, False, None
        self.log, self.turns, self.waits, self._has_acted = [], [], {}, False
        self.code, self.screen_text, self.last = 0, "", ""
        self._command, self._polls, self._progress = "", 0, (0, 0.0)
        self.stage.violations, self._samples = [], {}
        self._dated_confs, self._dated_jobs = {}, world.cfg
        self.ledger, self.outages = Ledger(self.stage, self.note), Outages(self.stage, self.note)
        self.black_boxes = BlackBoxes(self.stage) if agent else None
        self.guards, self.ledger.is_guarded = Guards(self.stage, self._run_unattended) if guard else None, guard
        self.guests, self.faults, self.off = self.ledger.guests, self.ledger.faults, self.outages.off
        self.down_guests, self.forgotten = self.ledger.down_guests, self.ledger.forgotten
        self.stage.after("^(qm create|qmrestore|pct restore) ", self._fill_restored)
        self.stage.after_boot.append(self._after_boot)

    def note(self, text):
        self.log.append(f"### {self.stage.now - NOW:.0f} s: {text}")

    @contextmanager
    def running(self):
        """Watch every round of the model, and keep a dead node off."""
        write, boot, cut, steal = native.write, power.boot, power.cut, self.stage.ha.steal
        fan_out, pause, set_clock = Fleet.fan_out, memory_backend._Environment.pause, self.stage._set_clock

        def watched_write(world, number):
            write(world, number)
            self._after_round()

        def watched_set_clock(moment):
            self._date_changed_files()
            set_clock(moment)

        def boot_unless_off(stage, node):
            if node not in self.off:
                if self.guards and not self.model[node].is_powered:
                    self.guards.boot(node)
                boot(stage, node)

        def watched_cut(stage, node):
            self._forget_unrecorded_stops(node)
            self._keep_last_samples(node)
            if self.guards:
                self.guards.note_failure(node)
            cut(stage, node)

        def watched_steal(sid, source, target):
            self.note(f"HA recovers {sid} from {source} to {target}")
            self.ledger.note_recovery_by_ha(int(sid[3:]))
            steal(sid, source, target)

        with ExitStack() as stack:
            for replacement in (
                logging_tasks(),
                patch.object(native, "write", watched_write),
                patch.multiple(power, boot=boot_unless_off, cut=watched_cut),
                patch.object(self.stage, "_set_clock", watched_set_clock),
                patch.object(self.stage.ha, "steal", watched_steal),
                patch.object(Fleet, "fan_out", lambda *a, seconds, **k: fan_out(*a, seconds=3600.0, **k)),
                patch.object(memory_backend._Environment, "pause", lambda e, s: pause(e, max(s, self._min_pause()))),
            ):
                stack.enter_context(replacement)
            yield self

    def wait(self, seconds):
        """A guard's pass is a command of its own, so it cannot run during another command or within a round."""
        while self.guards and seconds > 0 and not self._command:
            super().wait(min(seconds, _GUARD_SECONDS))
            self.guards.make_passes()
            seconds -= _GUARD_SECONDS
        if seconds > 0 or not self.guards:
            super().wait(seconds)

    def _run_unattended(self, command):
        self._command, self._polls = command, 0
        self._progress = (len(self.stage.commands_run), self.stage.now)
        code, lines = super().on_terminal(command, lambda _: "")
        self.log += [f"guard$ {command}", *(f"  {line}" for line in lines)]
        assert code != 1, "\n".join(lines)
        self._command = ""
        self.waits.pop(command, None)

    def _min_pause(self):
        """A poll costs real time, so a long wait polls rarely."""
        self._polls += 1
        return 10.0 if self._polls < 12 else 60.0

    def _after_round(self):
        self.ledger.watch()
        self.outages.age_copies(ROUND_SECONDS)
        if self.black_boxes:
            self.black_boxes.record_if_due()
        if self.guards:
            self.guards.release_running_guests()
        now, changes = self.stage.now, len(self.stage.commands_run)
        if changes != self._progress[0]:
            self._progress, self._polls = (changes, now), 0
        elif self._command and self.off:
            self.waits[self._command] = max(self.waits.get(self._command, 0.0), now - self._progress[1])
        else:
            self._progress = (changes, now)

    def _date_changed_files(self):
        """Give a file in /etc/pve the time at which it was written or moved."""
        world, now = self.model, int(self.stage.now)
        for (_, _, vmid), _ in world.shared.confs.items() - self._dated_confs.items():
            world.conf_changed_at[vmid] = now
        if world.cfg != self._dated_jobs:
            world.cfg_changed_at = now
        self._dated_confs, self._dated_jobs = dict(world.shared.confs), world.cfg

    def _keep_last_samples(self, node):
        """The statistics on the other nodes keep the last sample of each guest that was running."""
        self._samples |= {vmid: f"{vmid} {int(self.stage.now)} running\n" for vmid in self.model[node].running_guests}
        if self.model[node].is_powered:
            owner = self.model[node]
            states = dict.fromkeys((*owner.vms, *owner.containers), "stopped")
            states |= dict.fromkeys(owner.running_guests, "running")
            lines = (f"{vmid} {int(self.stage.now)} {state}\n" for vmid, state in states.items())
            owner.outputs["running-before-boot"] = (0, "".join(lines), "")
        for other in self.model.nodes.values():
            other.outputs["last-samples"] = (0, "".join(self._samples.values()), "")

    # What nobody can know

    def _guests_on(self, node):
        return [guest for guest in self.guests.values() if self.model.owner(guest.vmid) == node]

    def _forget_unrecorded_stops(self, node):
        """Only HA's configuration or a black box shows that a guest of an unreachable node was stopped."""
        for guest in self._guests_on(node):
            is_recorded = guest.is_ha or (self.black_boxes and self.black_boxes.shows_stopped(node, guest.vmid))
            if guest.should_run is False and guest.kind != "template" and not is_recorded:
                guest.should_run = None

    def _after_boot(self, node):
        self.model.finished_task(node, "startall", "", at=self.stage.now)

    def _probe(self, entry, facts):
        observations = super()._probe(entry, facts)
        if not self.outages.is_silent(entry.name):
            return observations
        silence = partial(replace, sign=ProbeSign.SILENT, why=ProbeSign.SILENT.value)
        rounds = observations.probed.items()
        probed = {vantage: replace(probes, results=tuple(map(silence, probes.results))) for vantage, probes in rounds}
        return replace(observations, probed=probed)

    # Native changes

    def add(self, guest, node, targets=(), *, backup=False, prefers_home=False):
        world, vmid = self.model, guest.vmid
        self.guests[vmid] = guest
        text = "memory: 512\n" + "onboot: 1\n" * guest.onboot + "template: 1\n" * (guest.kind == "template")
        text += f"{'rootfs' if guest.is_ct else 'scsi0'}: {storage.create_disk(world, guest, node)},size=4G\n"
        (world.ct if guest.is_ct else world.vm)(vmid, node, text)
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
        self.wait(2.0)
        self.model.backup_clock = int(self.stage.now)
        writes = self.ledger.attached(vmid, self.model.owner(vmid))[0].writes
        self.ledger.archives[storage.back_up(self.model, vmid)] = (vmid, writes)

    def _fill_restored(self, call):
        vmid = next(int(argument) for argument in call.argv if argument.isdecimal())
        storage.place_restored_disks(self.model, vmid, call.name)
        for volume in self.ledger.attached(vmid, call.name):
            volume.writes = self.ledger.archives[volume.origin][1]

    def by_hand(self, vmid, verb, rest=""):
        """Run ``qm`` or ``pct`` on the guest's node, and return whether that has succeeded."""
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
        self.ledger.audit(f"{program} {verb}")
        return True

    # Outages

    @property
    def up(self):
        """The nodes that have power and are connected."""
        return [
            name for name, node in self.model.nodes.items() if node.is_powered and name not in self.outages.isolated
        ]

    def cut(self, node):
        self.ledger.is_attended = False
        self.outages.cut_power(node)

    def die(self, node, seconds=300.0):
        self.cut(node)
        self.wait(seconds)
        self.ledger.audit(f"the failure of {node}")

    def isolate(self, node, seconds, *, is_reachable):
        self.ledger.is_attended = False
        self.outages.isolate(node, is_reachable=is_reachable)
        self.wait(seconds)
        self.ledger.audit(f"the isolation of {node}")

    def come_back(self, node, seconds=150.0):
        self.outages.repair(node)
        self.wait(seconds)
        self.ledger.audit(f"the return of {node}")

    # The operator

    def on_terminal(self, command, answer):
        if not command.endswith("cluster.status") and self.budget is not None:
            if not self.budget:
                raise Pause
            self.budget -= 1

        def noted_answer(lines):
            if self.may_switch_off and (asked := re.search(_ASKS_TO_UNPLUG, "\n".join(lines[-6:]))):
                self.outages.switch_off(asked[1])
            typed = answer(lines)
            self.ledger.note_confirmation(lines, typed)
            return typed

        self.model.backup_clock, self._polls, self._command = int(self.stage.now), 0, command
        self._progress = (changes := len(self.stage.commands_run), self.stage.now)
        self.log.append(f"$ {command}")
        self.code, lines = super().on_terminal(command, noted_answer)
        self.log += [*(f"  {line}" for line in lines), f"  [exit code {self.code}]"]
        self._command, self.screen_text = "", "\n".join(lines)
        self.last = next((line.strip() for line in reversed(lines) if line.strip()), "")
        if any(f"failed: reboot {node} and wait" in self.screen_text for node in self.off):
            # Nothing tells a node that has died during its own reboot from one that boots slowly.
            self.waits.pop(command, None)
        self._has_acted = len(self.stage.commands_run) > changes
        self.ledger.audit(command)
        self.ledger.note_screen(lines)
        return self.code, lines

    def _bmc(self, node):
        """The operator knows that a node is off after pvefleet has switched it off."""
        bmc = super()._bmc(node)
        object.__setattr__(bmc, "off", partial(self.outages.switch_off, node))
        object.__setattr__(bmc, "on", partial(self.outages.switch_on, node))
        return bmc

    def native(self, node, command):
        self.note(f"advised: {node}# {command}")
        return super().native(node, command)

    def type(self, command, **answers):
        """Type one command, and answer as the operator does. Return its exit code."""
        operator = Operator(self, off=self.off, answers=answers)
        operator._typed = command
        return self.on_terminal(command, operator._answer)[0]

    def _switch_off(self, node):
        if not self.may_switch_off:
            raise OutOfReach
        self.outages.switch_off(node)

    def turn(self, wish="", *, commands=None):
        """Follow the last lines, and return the ``ending`` of the :class:`Turn`."""
        self.budget = commands
        isolated = (node for node in self.outages.isolated if node not in self.off)
        # An operator who cannot reach the node still follows a last line that says to wait.
        request = ("" if self.may_switch_off else "^(?!.* --watch).*") + _ASKS_TO_POWER_OFF
        actions = {request.format(node=node): partial(self._switch_off, node) for node in isolated}
        operator = Operator(self, actions, off=self.off, timeout=240.0, max_commands=12)
        try:
            operator.follow(wish)
            if self.code == 0 and self._has_acted and operator.transcript.commands[-1] != STATUS:
                # A resume that has succeeded needs no advice, and the operator returns to the status.
                operator.follow()
            if self.code == 0 and operator.transcript.commands[-1] == STATUS:
                ending = "ok"
            else:
                ending = "manual" if names_manual_action(self.screen_text.splitlines()) else "stop"
        except Pause:
            ending = "paused"
        except OutOfReach:
            ending = "manual"
        except (Loop, TooManyCommands):
            ending = "loop"
        except DeadEnd as error:
            # Any other dead end is a prompt or a native command that the harness does not know.
            if not re.match(r".* has crashed", str(error)):
                raise RuntimeError(str(error).partition("\n")[0]) from error
            ending = "crash"
        self.budget = None
        self.turns.append(Turn(ending, self.last, tuple(self.down_guests())))
        self.note(f"the turn ends: {ending}")
        return ending
