"""The agent's recordings on an in-memory cluster, at the times at which its timer would make them."""

from __future__ import annotations

import hashlib
import json

from lab.pve.replication import state
from pvefleet.core.release import VERSION
from pvefleet.facts.agent.black_box import LastGuest, LastReplica, LastSeen, parse_summary
from pvefleet.features.agent import black_box_on_node

_INTERVAL = 285.0
_SECONDS_AFTER_MEMBERSHIP_CHANGE = 20.0


class BlackBoxes:
    """The black box of each node. The summaries come from the model, and the agent's own code stores them."""

    def __init__(self, stage):
        self.stage, self.world = stage, stage.world
        self._due, self._ring = stage.now, self.world.ring
        for name in self.world.nodes:
            self._directory(name).mkdir(parents=True)
            (self._directory(name) / "version").write_text(VERSION)
        self.record_if_due()

    def _directory(self, name):
        return self.stage.root / "black-boxes" / name

    def record_if_due(self):
        """Each side of a partition records only its own nodes."""
        now, world = self.stage.now, self.world
        if self._ring != world.ring:
            self._due, self._ring = min(self._due, now + _SECONDS_AFTER_MEMBERSHIP_CHANGE), world.ring
        if now < self._due:
            return
        self._due = now + _INTERVAL
        lines = {name: self._summary(node).line for name, node in world.nodes.items() if node.is_powered}
        for name in lines:
            reached = {other: line for other, line in lines.items() if world.can_ping(name, other, 0)}
            metadata = {"sha256": hashlib.sha256(b"").hexdigest(), "last_seen": reached, "files": {}}
            black_box_on_node.keep(self._directory(name), json.dumps(metadata).encode() + b"\n")
            stored = (0, "".join(self._stored(name)), "")
            agent = (0, f"{VERSION} {int(now)}\n", "")
            world[name].outputs |= {"agent": agent, "last-seen": stored, "boot-records": stored}

    def _stored(self, name):
        return [path.read_text() for path in sorted(self._directory(name).glob("last-seen/*.json"))]

    def _summary(self, node):
        world, guests = self.world, []
        states = world.states.get(node.name, {})
        for owner, kind, vmid in sorted(world.copy_of(node.name).confs):
            if owner == node.name:
                jobs = (job for job in world.replication_jobs.values() if job.guest == vmid)
                replicas = tuple(LastReplica(job.id, job.target, state.entry(states, job)["last_sync"]) for job in jobs)
                status = "running" if vmid in node.running_guests else "stopped"
                guests.append(LastGuest(vmid, f"{'ct' if kind == 'lxc' else 'vm'}{vmid}", status, replicas))
        boot_id = world.answer(node.name, "machine")[1].splitlines()[1]
        return LastSeen(node.name, node.now, "", tuple(guests), boot_id, node.uptime)

    def shows_stopped(self, name, vmid):
        """Check whether the last recording of the node *name* has the guest as stopped."""
        summaries = (summary for summary in map(parse_summary, self._stored(name)) if summary.node == name)
        return any(guest.vmid == vmid and not guest.was_running for summary in summaries for guest in summary.guests)
