"""``guest.start --discard``: give up what guests are owed, without starting them."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.procedure import Confirmation, NothingToDo, Procedure, Traits
from pvefleet.engine.steps import Step
from pvefleet.features.guests.backup import hold
from pvefleet.features.guests.listing import selector_scope
from pvefleet.features.guests.owed_steps import forget_starts_step
from pvefleet.features.guests.selector import Candidate, TermKind, parse, select
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests import owed
from pvefleet.model.runs.last_shutdown import pending_start_findings


@dataclass(frozen=True, slots=True)
class Premise:
    """The records to remove.

    Attributes:
        node: the node that writes to /etc/pve.
        starts: the guests with a recorded start.
        holds: the held guests that exist.
        gone: the VMIDs with a hold whose guest does not exist.
    """

    node: str
    starts: tuple[int, ...]
    holds: tuple[int, ...]
    gone: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class DiscardOwed(Procedure[Premise]):
    """Forget that guests should be running, and end their holds. The selector also matches deleted guests."""

    name = "guest.start --discard"
    traits = Traits(members_only=True, next_task="cluster.status")

    guests: str
    on: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        noun = "guest" if self.guests.isdecimal() else "the guests"
        return f"discard the pending start and the hold of {noun} {self.guests}"

    def confirmation(self, premise: Premise | None) -> Confirmation:
        return Confirmation("discard the hold" if premise and premise.holds else "")

    def premise(self, cluster: Cluster) -> Premise:
        starts, held = owed.recorded_starts(cluster).or_none, owed.held_guests(cluster).or_none
        status = suggest(TaskCall("cluster.status"))
        if starts is None or held is None or not cluster.guest_inventory.known:
            raise Refused("no node returned the guests with their holds and pending starts", hint=status)
        ended, guests = owed.ended_holds(cluster), cluster.guests_by_vmid
        vmids = self._select(cluster, {*starts, *held, *ended})
        if not any(vmid in starts or vmid in held or vmid in ended for vmid in vmids):
            if shutdown := next(pending_start_findings(cluster), None):
                discard = pvefleet_step("", TaskCall("cluster.start --discard"), condition="to start no guest at all")
                raise Refused(shutdown.message, hint=(discard, status))
            raise NothingToDo("no selected guest is held or waiting for a start")
        names = [node.name for node in cluster.responding_nodes]
        members = [name for name in names if name not in cluster.outside_hosts] or names
        node = next((name for name in members if is_pmxcfs_writable(cluster, node=name).met), "")
        if not node:
            raise Refused("/etc/pve is not writable on any node", hint=status)
        return Premise(
            node,
            starts=tuple(vmid for vmid in vmids if vmid in starts),
            holds=tuple(vmid for vmid in vmids if vmid in held and vmid in guests),
            gone=tuple(vmid for vmid in vmids if vmid in ended or (vmid in held and vmid not in guests)),
        )

    def _select(self, cluster: Cluster, recorded: Collection[int]) -> list[int]:
        selector, scope = parse(self.guests), selector_scope(cluster, cluster.guest_inventory)
        named = {term.first for term in selector.terms if term.kind is TermKind.RANGE}
        nodes = {guest.vmid: guest.node for guest in scope.guests}
        deleted = [Candidate(vmid, "", "", False, frozenset(), "") for vmid in {*recorded, *named} - nodes.keys()]
        vmids = select(selector, replace(scope, guests=(*scope.guests, *deleted))).vmids
        return sorted(vmid for vmid in vmids if not self.on or nodes.get(vmid) in (*self.on, None))

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        lines, held = [], owed.held_guests(cluster).or_else({})
        if premise.starts:
            lines.append(f"not started, and no longer reported: {format_vmids(premise.starts)}")
        if premise.holds:
            lines.append(f"HA, onboot and replication stay disabled for {format_vmids(premise.holds)}")
            lines.append("backups of the unverified disks resume, and their retention can prune the older backups")
        if sites := sorted({held[vmid].site for vmid in premise.holds if vmid in held} - {""}):
            lines.append(f"the hold no longer keeps the guests from running both here and on {listed(sites)}")
        return tuple(lines)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        steps: list[Step] = []
        # The hold goes last. Until then, it keeps cluster.start from starting the guest.
        if premise.starts:
            steps.append(forget_starts_step(premise.node, premise.starts, id="starts"))
        if vmids := sorted((*premise.holds, *premise.gone)):
            steps.append(hold.discard_step(premise.node, vmids, gone=premise.gone))
        yield Lane(tuple(steps))
