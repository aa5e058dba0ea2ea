"""``guest.salvage``: save the unreplicated data on a returned node before replication overwrites it.

Each volume gets a name that belongs to no guest, so replication no longer recognizes it and sends a full new replica. A
snapshot or clone would not be enough, because the received stream replaces the volume with all its snapshots.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar

from pvefleet.cluster.unreplicated import displaced_guests
from pvefleet.cluster.verdict import MET, Verdict, unmet
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.engine.procedure import REFUSED, Command, Lane, NothingToDo, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.section import Section
from pvefleet.facts.zfs import ZFS
from pvefleet.guests import gates
from pvefleet.guests.inventory import guest_inventory
from pvefleet.guests.last_copy import disks_missing_on_owner
from pvefleet.guests.listing import selector_scope
from pvefleet.guests.replicas import replication_time_of
from pvefleet.guests.replication_jobs import effective_target, quorate_view, require_quorate_view
from pvefleet.guests.selector import parse, select
from pvefleet.guests.unreplicated_data import Pool, pool_of, replicated_datasets, target_only_data_in_pools
from pvefleet.replication.steps import REPLICA_READS

_SECONDS = 30.0
_TIMEOUT = 20.0

# A guest that is owned by this node, or running on it, is using its disks.
_RENAME = f"""\
set -u
id=$1
shift
if ls /etc/pve/local/*/"$id.conf" >/dev/null 2>&1; then echo "guest $id is owned by this node"; exit {REFUSED}; fi
while [ $# -ge 2 ]; do zfs rename "$1" "$2" || failed=1; shift 2; done
exit "${{failed:-0}}"
"""


@dataclass(frozen=True, slots=True)
class SalvagedVolume:
    """A volume to save: its present name, which the next replica would also use, and its new name *aside*."""

    vmid: int
    dataset: str
    aside: str


def volumes_to_salvage(facts: ClusterFacts, node: str, selector: str) -> tuple[SalvagedVolume, ...]:
    """Return all volumes on *node* of each guest with unreplicated data there. A guest's volumes belong together."""
    view, pool = quorate_view(facts), pool_of(facts, node)
    if view is None or pool is None or view.storages is None:
        return ()
    chosen = frozenset(select(parse(selector), selector_scope(facts, guest_inventory(facts))).vmids)
    pools = {member.name: pool_of(facts, member.name) for member in facts.responding_nodes}
    # The old disks remain even if their job has been deleted or names no source.
    leading = {job.guest: job.id for job in view.jobs if effective_target(view, job) == node}
    # HA leaves the job of a recovered guest enabled. The guest did run on the node, so even a small write counts.
    displaced = {guest.job.id for guest in displaced_guests(facts, node)}
    jobs = tuple(replace(job, disabled=True) if job.id in displaced else job for job in view.jobs)
    strict = replace(view, jobs=jobs)
    found: list[SalvagedVolume] = []
    for vmid, (owner, _) in sorted((view.guests or {}).items()):
        owner_pool = pools.get(owner)
        # If the owner lacks the disks, these volumes are the guest's last copy and must keep their names.
        if vmid not in chosen or owner == node or owner_pool is None or disks_missing_on_owner(facts, vmid):
            continue
        if target_only_data_in_pools(strict, leading.get(vmid, f"{vmid}-0"), (owner, owner_pool), (node, pool)):
            volumes = replicated_datasets(vmid, view.configs[vmid], view.storages).values()
            found += [_salvaged_volume(vmid, dataset, pool) for dataset in volumes if dataset in pool.datasets]
    return tuple(found)


def _salvaged_volume(vmid: int, dataset: str, pool: Pool) -> SalvagedVolume:
    """Return a volume with its new name, which belongs to no guest and differs for each outage of the node."""
    parent, _, name = dataset.rpartition("/")
    last = max((replication_time_of(snapshot.name) or 0 for snapshot in pool.snapshots.get(dataset, ())), default=0)
    return SalvagedVolume(vmid, dataset, f"{parent}/salvage-{last}-{name}")


def _unread(facts: ClusterFacts) -> str:
    """Return a node that may have ZFS volumes but whose volumes were not read, or an empty string."""
    for node in facts.nodes:
        seen = (node.zfs.datasets, node.zfs.snapshots) if node.zfs else ()
        if not seen or any(source.problem and source.kind is not ProblemKind.ABSENT for source in seen):
            return node.name
    return ""


def _require_sources(facts: ClusterFacts, node: str, selector: str) -> None:
    """Refuse if a selected guest has volumes on *node* that cannot be compared with those on its owner."""
    view, pool = require_quorate_view(facts), pool_of(facts, node)
    if view.storages is None or view.guests is None:
        missing = "storage.cfg" if view.storages is None else "the guest list"
        raise Refused(
            f"cannot check {node} for unreplicated data: {missing} could not be read", hint=f"{PROGRAM} cluster.check"
        )
    chosen = frozenset(select(parse(selector), selector_scope(facts, guest_inventory(facts))).vmids)
    readable = {other.name for other in facts.responding_nodes if pool_of(facts, other.name)}
    for job in view.jobs if pool else ():
        owner = view.node_of(job.guest)
        if job.guest not in chosen or owner in ("", node) or effective_target(view, job) != node:
            continue
        if job.guest not in view.configs or owner not in readable:
            missing = "its configuration" if owner in readable else owner
            raise Refused(
                f"cannot check guest {job.guest} for unreplicated data on {node}: {missing} could not be read",
                hint=(
                    f"try again, or exclude the guest: {PROGRAM} guest.salvage {node} --guests {selector},-{job.guest}"
                ),
            )


def volumes_are_renamed(facts: ClusterFacts, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes exist under their new names."""
    pool = pool_of(facts, node)
    if pool is None:
        return unmet(f"the ZFS pools of {node} could not be read")
    missing = [volume.aside for volume in volumes if volume.aside not in pool.datasets]
    return unmet(f"ZFS volume {missing[0]} does not exist on {node}") if missing else MET


def volumes_are_restored(facts: ClusterFacts, *, node: str, volumes: Sequence[SalvagedVolume]) -> Verdict:
    """Check that all volumes have their original names again."""
    pool = pool_of(facts, node)
    if pool is None:
        return unmet(f"the ZFS pools of {node} could not be read")
    missing = [
        volume.dataset for volume in volumes if volume.dataset not in pool.datasets or volume.aside in pool.datasets
    ]
    return unmet(f"ZFS volume {missing[0]} on {node} has not been renamed back") if missing else MET


def datasets_are_absent(facts: ClusterFacts, *, node: str, datasets: Sequence[str]) -> Verdict:
    """Check that none of these datasets exists on *node*."""
    pool = pool_of(facts, node)
    if pool is None:
        return unmet(f"the ZFS pools of {node} could not be read")
    existing = [name for name in datasets if name in pool.datasets]
    return unmet(f"ZFS volume {existing[0]} exists on {node}") if existing else MET


@dataclass(frozen=True, slots=True)
class Premise:
    """The volumes that the plan renames."""

    volumes: tuple[SalvagedVolume, ...]


@dataclass(frozen=True, slots=True)
class Salvage(Procedure[Premise]):
    """Rename the volumes on a returned node that hold unreplicated data of the selected guests."""

    name: ClassVar[str] = "guest.salvage"
    reads: ClassVar[frozenset[Section]] = frozenset({GUESTS, *REPLICA_READS})
    stops_all: ClassVar[bool] = False
    premise_type: ClassVar[type[Premise]] = Premise
    status_command: ClassVar[str] = f"{PROGRAM} guest.list"

    node: str
    guests: str = "@all"

    @property
    def summary(self) -> str:
        return f"save the unreplicated data on {self.node}"

    @property
    def next_command(self) -> str:
        return f"{PROGRAM} guest.failback --to {self.node}"

    def follow_up_notes(self, premise: Premise) -> tuple[str, ...]:  # noqa: ARG002
        """How to find the saved disks, and how to delete them when they are no longer needed."""
        return (
            f"list the saved disks on {self.node}: zfs list | grep salvage-",
            "a saved VM disk is available as /dev/zvol/NAME; delete it when it is no longer needed: zfs destroy -r "
            "NAME",
        )

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:  # noqa: ARG002
        """Yield nothing, because saving data has no blockers."""
        yield from ()

    def premise(self, facts: ClusterFacts) -> Premise:
        _require_sources(facts, self.node, self.guests)
        volumes = volumes_to_salvage(facts, self.node, self.guests)
        if not volumes:
            if unread := _unread(facts):
                raise Refused(
                    f"cannot check {self.node} for unreplicated data: the ZFS volumes on {unread} could not be read"
                )
            raise NothingToDo(f"{self.node} has no unreplicated data that replication would overwrite")
        return Premise(volumes)

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for vmid in dict.fromkeys(volume.vmid for volume in premise.volumes):
            yield Lane((self._rename_step(vmid, tuple(volume for volume in premise.volumes if volume.vmid == vmid)),))

    def _rename_step(self, vmid: int, volumes: tuple[SalvagedVolume, ...]) -> Step:
        back = Step(
            id=f"back/{vmid}",
            title=f"restore the names of the old disks of guest {vmid} on {self.node}",
            reads=frozenset({ZFS}),
            gate=(partial(datasets_are_absent, node=self.node, datasets=tuple(volume.dataset for volume in volumes)),),
            act=(self._rename(vmid, [(volume.aside, volume.dataset) for volume in volumes]),),
            done=(partial(volumes_are_restored, node=self.node, volumes=volumes),),
            timeout=_TIMEOUT,
        )
        return Step(
            id=f"aside/{vmid}",
            title=f"rename the old disks of guest {vmid} on {self.node} to protect them from replication",
            reads=frozenset({ZFS, GUESTS}),
            gate=(
                partial(gates.is_quorate_and_owners_agree, node=self.node),
                partial(gates.no_longer_owns, node=self.node, vmids=(vmid,)),
                partial(gates.does_not_run, node=self.node, vmid=vmid),
            ),
            act=(self._rename(vmid, [(volume.dataset, volume.aside) for volume in volumes]),),
            done=(partial(volumes_are_renamed, node=self.node, volumes=volumes),),
            timeout=_TIMEOUT,
            undo=back,
        )

    def _rename(self, vmid: int, pairs: list[tuple[str, str]]) -> Command:
        arguments = [name for pair in pairs for name in pair]
        return Command(
            self.node,
            ("/bin/sh", "-c", _RENAME, "pvefleet-rename", str(vmid), *arguments),
            _SECONDS * len(pairs),
            note="; ".join(f"zfs rename {old} {new}" for old, new in pairs),
            may_refuse=True,
        )
