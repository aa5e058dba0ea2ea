"""Seeded histories of changes, node failures and returns.

The verdict comes from the cluster model and the writes on the disks, and from the exit code of the last status.
"""

from __future__ import annotations

import os
import random
import re
import tempfile
import traceback
from contextlib import contextmanager
from pathlib import Path

from tests.support.in_memory.call import Interrupted, UnknownCommand
from tests.support.in_memory.programs import replication
from tests.walk.site import Guest, Site

KINDS = {"replica": 35, "two-jobs": 15, "shared": 20, "backup": 20, "nothing": 5, "template": 5}
SHAPES = {
    "single": 30,  # a node dies, is rescued, returns
    "again": 15,  # a complete rescue and way back, and then a second one
    "flap": 10,  # the node returns before anybody acts, and dies again
    "home-again": 15,  # the returned node dies again after 0 to 2 commands of the way back
    "takeover": 15,  # the node that took the guests dies after 0 to 2 commands of the way back
    "mid-way-back": 10,  # a node dies during a native command of the way back
    "mid-planned": 5,  # a node dies during a native command of node.drain or node.reboot
}
CHANGES = {"wait": 3, "migrate": 3, "stop": 1, "start": 1, "snapshot": 1, "backup": 1, "create": 1}
ACTING = (
    r"^((qm|pct) (migrate|start)|pvesr (enable|schedule-now)|zfs rename"
    r"|ha-manager (crm-command|migrate|relocate)) "
)


class Walk:
    def __init__(self, seed, directory):
        self.seed, self.random = seed, random.Random(f"walk {seed}")
        nodes = self.pick({3: 75, 5: 10, 2: 15})
        self.shape, self.moves_desk = self.pick(SHAPES), self.chance(0.3)
        self.site = Site(directory, nodes, qdevice=nodes == 2, bmc=self.chance(0.3))
        self.turns, self.unrescued = [], []

    def pick(self, weights):
        return self.random.choices(list(weights), list(weights.values()))[0]

    def chance(self, probability):
        return self.random.random() < probability

    def create(self, node):
        site, kind = self.site, self.pick(KINDS)
        others = [name for name in site.up if name != node]
        targets = self.random.sample(others, min(len(others), {"replica": 1, "two-jobs": 2}.get(kind, 0)))
        is_plain = kind != "template"
        should_run = is_plain and self.chance(0.85)
        guest = Guest(100 + len(site.guests), kind, is_plain and self.chance(0.35), should_run=should_run)
        guest.is_ha = should_run and bool(targets or kind == "shared") and self.chance(0.25)
        guest.onboot = should_run and self.chance(0.6)
        backup = kind == "backup" or (bool(targets) and self.chance(0.5))
        site.add(guest, node, targets, backup=backup, prefers_home=guest.is_ha and self.chance(0.25))

    def changes(self, most):
        """Make ordinary changes. A migration never runs a disabled job, and so never destroys data by itself."""
        site, world = self.site, self.site.model
        for _ in range(self.random.randint(0, most)):
            change = self.pick(CHANGES)
            usable = [g for g in site.guests.values() if g.kind != "template" and world.owner(g.vmid) in site.up]
            if change == "create":
                self.create(self.random.choice(site.up))
            elif change == "wait" or not usable:
                site.wait(self.random.choice((60.0, 400.0, 1000.0)))
            else:
                self.change(change, self.random.choice(usable))
            site.audit(change)

    def change(self, change, guest):
        site, world, vmid = self.site, self.site.model, guest.vmid
        jobs = [job for job in replication.adopt_jobs(world, world.owner(vmid)) if job.guest == vmid]
        runs = bool(world.nodes_running(vmid))
        if change == "migrate":
            targets = [job.target for job in jobs if not job.is_disabled] if jobs else site.up
            if targets := [name for name in targets if name in site.up and name != world.owner(vmid)]:
                site.by_hand(vmid, "migrate", self.random.choice(targets))
        elif change == "stop" and runs and not guest.onboot and site.by_hand(vmid, "shutdown"):
            guest.should_run = False
        elif change == "start" and not runs and guest.should_run is False and site.by_hand(vmid, "start"):
            guest.should_run = True
        elif change == "snapshot" and guest.kind != "shared":
            site.by_hand(vmid, "snapshot", f"s{int(site.stage.now)}")
        elif change == "backup" and guest.kind not in ("shared", "nothing") and site.attached(vmid, world.owner(vmid)):
            site.back_up(vmid)

    def victim(self, *, other_than=""):
        site = self.site
        owners = [node for node in site.model.owners.values() if node in site.up and node != other_than]
        return self.random.choice(owners or [node for node in site.up if node != other_than])

    def turn(self, wish="", commands=None):
        site = self.site
        if self.moves_desk:
            site.environment.variables["PVEFLEET_STATE"] = str(site.directory / f"state-{len(self.turns)}")
        result = site.turn(wish, commands=commands)
        self.turns.append((result, len(site.off), site.last))
        return result

    def rescue(self):
        """The operator acts while a node is down. It returns later, after further changes."""
        site = self.site
        self.turn()
        if waiting := [vmid for vmid in site.down_guests() if site.is_rescuable(vmid)]:
            site.wait(300.0)
            self.turn()
            self.unrescued += [vmid for vmid in site.down_guests() if vmid in waiting]
        self.changes(2)
        for node in list(site.off):
            site.come_back(node)

    def fail(self, node):
        self.site.die(node, self.random.choice((60.0, 300.0, 1000.0)))
        self.rescue()

    @contextmanager
    def dying_meanwhile(self, other):
        """Cut the power of the node that runs the n-th acting command, or else of the node *other*."""
        site, left, is_own = self.site, [self.random.randint(1, 3)], self.chance(0.5)

        def count(call):
            left[0] -= 1
            if not left[0]:
                site.budget = 0
                site.stage.call_later(0.5, lambda: site.cut(call.name if is_own else other))

        site.stage.before(ACTING, count)
        yield
        left[0] = -1
        site.wait(120.0)

    def play(self):
        site, shape = self.site, self.shape
        first = self.random.choice(site.up)
        for number in range(self.random.randint(1, 3)):
            self.create(first if not number or self.chance(0.7) else self.random.choice(site.up))
        site.wait(60.0)
        self.changes(2)
        site.wait(30.0)
        home = self.victim()
        if shape == "flap":
            site.die(home, 30.0)
            site.come_back(home)
            for guest in site.guests.values():
                if guest.should_run and not (site.model.nodes_running(guest.vmid) or guest.is_ha):
                    guest.should_run = None
        if shape == "mid-planned":
            with self.dying_meanwhile(home):
                self.turn(f"pvefleet node.{self.random.choice(('drain', 'reboot'))} {home}", commands=1)
            self.rescue() if site.off else self.fail(home)
        else:
            self.fail(home)
        if shape == "again":
            self.turn()
            self.changes(2)
            self.fail(self.victim())
        elif shape in ("home-again", "takeover"):
            self.turn(commands=self.random.randint(0, 2))
            self.fail(home if shape == "home-again" else self.victim(other_than=home))
        elif shape == "mid-way-back":
            with self.dying_meanwhile(home):
                self.turn()
            if site.off:
                self.rescue()
        # A finding may be transient, so the operator looks again after the next round of replication.
        result = self.turn()
        site.wait(1000.0)
        site.audit("the last wait")
        return self.verdict(self.turn(), result)

    def verdict(self, result, before):
        site = self.site
        kinds, down = {kind for kind, _ in site.faults}, site.down_guests()
        jobs = [job.id for job in site.model.replication_jobs.values() if job.is_disabled]
        if any(line.startswith("$ pvefleet runbook.run") for line in site.log):
            # The in-memory nodes cannot answer a runbook's conditions, so the operator could not follow that advice.
            outcome = "not judged"
        elif "twice" in kinds:
            outcome = "guest ran twice"
        elif kinds:
            outcome = "lost data"
        elif result == "ok":
            outcome = "OK but a guest is down" if down else "goal"
        else:
            outcome = "loop" if result == "loop" else "dead end"
        return {
            "outcome": outcome,
            "down": down,
            "faults": site.faults,
            "unrescued": self.unrescued,
            "forgotten": site.forgotten(),
            "disabled": jobs,
            "turns": self.turns,
            "codes": sorted(set(re.findall(r"\[([A-Z]+-[EW]-\d+)\]", site.screen_text))),
        }


def play(seed):
    """Return the verdict of one history, and its screens."""
    with tempfile.TemporaryDirectory(dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None) as directory:
        walk = Walk(seed, Path(directory))
        try:
            with walk.site.running():
                result = walk.play()
        except (Exception, UnknownCommand, Interrupted):
            walk.site.log.append(traceback.format_exc())
            result = {"outcome": "not judged", "error": traceback.format_exc().splitlines()[-1]}
    guests = [g.kind + "+ha" * g.is_ha for g in walk.site.guests.values()]
    facts = {"seed": seed, "shape": walk.shape, "nodes": len(walk.site.model.nodes), "guests": guests}
    return facts | result | {"commands": walk.site.commands}, "\n".join(walk.site.log)
