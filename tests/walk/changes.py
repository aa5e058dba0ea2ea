"""The guests of a history, and the ordinary changes that an administrator makes between failures."""

from __future__ import annotations

from tests.support.in_memory.programs import replication
from tests.walk.ledger import Guest

ZFS_KINDS = {"replica": 35, "two-jobs": 15, "shared": 20, "backup": 20, "nothing": 5, "template": 5}
LVM_KINDS = {"backup": 60, "nothing": 20, "shared": 15, "template": 5}
_CHANGES = {"wait": 3, "migrate": 3, "stop": 2, "start": 1, "snapshot": 1, "backup": 1, "create": 1}


def pick(random, weights):
    return random.choices(list(weights), list(weights.values()))[0]


class Changes:
    def __init__(self, site, random, *, is_lvm):
        self.site, self.random, self.is_lvm = site, random, is_lvm

    def _chance(self, probability):
        return self.random.random() < probability

    def create(self, node):
        site, kind = self.site, pick(self.random, LVM_KINDS if self.is_lvm else ZFS_KINDS)
        others = [name for name in site.up if name != node]
        targets = self.random.sample(others, min(len(others), {"replica": 1, "two-jobs": 2}.get(kind, 0)))
        is_plain = kind != "template"
        should_run = is_plain and self._chance(0.85)
        guest = Guest(100 + len(site.guests), kind, is_plain and self._chance(0.35), should_run=should_run)
        guest.is_ha = should_run and bool(targets or kind == "shared") and self._chance(0.25)
        guest.onboot = should_run and self._chance(0.6)
        backup = kind == "backup" or (bool(targets) and self._chance(0.5))
        site.add(guest, node, targets, backup=backup, prefers_home=guest.is_ha and self._chance(0.25))

    def make(self, most):
        """Make up to *most* changes. A migration never runs a disabled job, and so never destroys data by itself."""
        site, world = self.site, self.site.model
        for _ in range(self.random.randint(0, most)):
            change, nodes = pick(self.random, _CHANGES), [node for node in site.up if world.is_writable(node)]
            usable = [g for g in site.guests.values() if g.kind != "template" and world.owner(g.vmid) in nodes]
            if change == "create" and nodes:
                self.create(self.random.choice(nodes))
            elif change == "wait" or not usable:
                site.wait(self.random.choice((60.0, 400.0, 1000.0)))
            else:
                self._change(change, self.random.choice(usable))
            site.ledger.audit(change)

    def _change(self, change, guest):
        site, world, vmid = self.site, self.site.model, guest.vmid
        owner, runs = world.owner(vmid), bool(world.nodes_running(vmid))
        if change == "migrate":
            jobs = [job for job in replication.adopt_jobs(world, owner) if job.guest == vmid]
            targets = [job.target for job in jobs if not job.is_disabled] if jobs else site.up
            if targets := [name for name in targets if name in site.up and name != owner]:
                site.by_hand(vmid, "migrate", self.random.choice(targets))
        elif change == "stop" and runs and not guest.onboot and site.by_hand(vmid, "shutdown"):
            guest.should_run = False
        elif change == "start" and not runs and not guest.should_run:
            wanted, guest.should_run = guest.should_run, True
            if not site.by_hand(vmid, "start"):
                guest.should_run = wanted
        elif change == "snapshot" and guest.kind != "shared" and not self.is_lvm:
            site.by_hand(vmid, "snapshot", f"s{int(site.stage.now)}")
        elif change == "backup" and guest.kind not in ("shared", "nothing") and site.ledger.attached(vmid, owner):
            site.back_up(vmid)
