"""Refuse a step after which HA or the replication scheduler may overwrite a guest's unreplicated data. No I/O.

Each step declares its :class:`Consequences`. The engine predicts the migrations that HA may start after the step but
not before it, and checks each one as it checks a replication. It does so for the plan, and again before the step acts.
The volumes are read only if there is such a migration.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.core.findings.unexplained_data import UNEXPLAINED_DISKS
from pvefleet.engine.consequences import Consequences, with_owners, with_resources
from pvefleet.engine.reports.runs import TakenRisk
from pvefleet.engine.steps import Step, actions_in
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Reads
from pvefleet.model.cluster import Cluster
from pvefleet.model.ha.possible_moves import HaMove, MoveCause, moves_when_armed, possible_moves
from pvefleet.model.ha.state import HaModel
from pvefleet.model.replicas import unsalvaged
from pvefleet.model.replicas.jobs import effective_target
from pvefleet.model.replicas.unconfigured import unconfigured_disk_finding

READS: Reads = unsalvaged.READS
ACCEPTABLE_CODES: tuple[str, ...] = (UNREPLICATED_DATA, UNEXPLAINED_DISKS)
HA_UNREAD = "cannot check which guests HA would migrate: the HA configuration could not be read"


def needs_volumes(cluster: Cluster, steps: Iterable[Step], known: Collection[HaMove] = ()) -> bool:
    """Return whether *steps* can be judged only after a poll of READS, which the facts lack."""
    if all(node.sections >= READS for node in cluster.responding_nodes):
        return False
    consequences = _consequences_of(steps)
    concerns_volumes = any(part.exposes or part.deletes_replicas for part in consequences)
    return concerns_volumes or bool(_new_moves(cluster, consequences, known))


def overwrite_findings(cluster: Cluster, steps: Iterable[Step], known: Collection[HaMove] = ()) -> tuple[Finding, ...]:
    """Return a finding for each guest whose data *steps* endanger, apart from the *known* migrations."""
    consequences = _consequences_of(steps)
    found = [*_exposure_findings(cluster, consequences), *_deletion_findings(cluster, consequences)]
    for move in _new_moves(cluster, consequences, known):
        service = cluster.ha.services.get(f"vm:{move.vmid}") or cluster.ha.services.get(f"ct:{move.vmid}")
        if service and service.state == "recovery":
            continue  # The guest starts from the data on that node. Nothing is sent there.
        if data := unsalvaged.data_at_stake(cluster, move.vmid, move.node):
            found.append(data.finding(f"{data.description}; {_describe(move)} there and overwrite that data"))
        if disks := unconfigured_disk_finding(cluster, move.vmid, move.node):
            found.append(replace(disks, message=f"{_describe(move)}; {disks.message}"))
    return tuple({(finding.code, finding.subject): finding for finding in reversed(found)}.values())[::-1]


def _describe(move: HaMove) -> str:
    return f"{move.cause.value} may {'' if move.is_due else 'later '}move the guest"


def _consequences_of(steps: Iterable[Step]) -> list[Consequences]:
    """Return the consequences in order. Those that consecutive steps share are returned once."""
    return [part for part, _ in groupby(step.consequences for step in actions_in(steps) if step.consequences)]


def _new_moves(cluster: Cluster, consequences: Sequence[Consequences], known: Collection[HaMove]) -> list[HaMove]:
    """Return the migrations that become possible or due at some point of *consequences*, the due ones first."""
    if not consequences:
        return []
    ha = cluster.ha
    moves = {HaMove(vmid, node, MoveCause.COMMAND, True) for part in consequences for vmid, node in part.migrates}
    if ha.resources.is_read:
        before = {(move.vmid, move.node, move.is_due) for move in (*possible_moves(ha), *known)}
        later = (move for model in _models(cluster, ha, consequences) for move in possible_moves(model))
        moves.update(move for move in later if (move.vmid, move.node, move.is_due) not in before)
    return sorted(moves, key=lambda move: (not move.is_due, move.vmid, move.node, move.cause.name))


def _models(cluster: Cluster, ha: HaModel, consequences: Sequence[Consequences]) -> Iterator[HaModel]:
    """Yield the HA model after each change. Consecutive changes of single guests count as one, to save time."""
    pending: list[Consequences] = []

    def apply_pending(model: HaModel) -> HaModel:
        model = with_resources(model, (update for part in pending for update in part.resources))
        model = with_owners(model, (migration for part in pending for migration in part.migrates))
        pending.clear()
        return model

    for part in consequences:
        if part.changes_ha is None:
            pending.append(part)
            continue
        if pending:
            yield (ha := apply_pending(ha))
        pending.append(part)
        yield (ha := apply_pending(part.changes_ha(cluster, ha)))
    if pending:
        yield apply_pending(ha)


def _exposure_findings(cluster: Cluster, consequences: Sequence[Consequences]) -> Iterator[Finding]:
    """Yield a finding for each exposed guest that an enabled job or a migration would replicate to that node."""
    exposed = [place for part in consequences for place in part.exposes]
    if not exposed:
        return
    view, moves = cluster.replication, moves_when_armed(cluster.ha)
    for vmid, node in exposed:
        job = unsalvaged.job_to(view, vmid, node)
        move = next((move for move in moves if (move.vmid, move.node) == (vmid, node)), None)
        if view.file is None or not view.guests.is_read:
            cause = "replication.cfg or the guest list could not be read, so a replication may"
        elif job and not job.disabled:
            cause = f"replication job {job.id} is enabled, and would"
        elif job and move:
            cause = f"{_describe(move)} and"
        else:
            continue
        message = f"{cause} overwrite the unreplicated data of guest {vmid} on {node}"
        yield UNREPLICATED_DATA.finding(str(vmid), message, node=node)


def _deletion_findings(cluster: Cluster, consequences: Sequence[Consequences]) -> Iterator[Finding]:
    """Yield a finding for each replica that is to be deleted although it is more than a copy."""
    for job_id in (job_id for part in consequences for job_id in part.deletes_replicas):
        view = cluster.replication
        job = view.jobs_by_id.get(job_id)
        if job and (data := unsalvaged.data_at_stake(cluster, job.guest, effective_target(view, job))):
            yield data.finding(f"{data.description}; the removal of replication job {job_id} would delete that data")


@dataclass(frozen=True, slots=True)
class DataGuard:
    """The check of one attempt at a run, directly before its steps act.

    Attributes:
        accepted: the risks that the operator has accepted for the run.
        known: the migrations that were already possible when the run was planned. A run may restore that state.
    """

    accepted: Sequence[TakenRisk] = ()
    known: frozenset[HaMove] = frozenset()

    def refusals(self, steps: Sequence[Step], observe: Callable[[Reads], Cluster]) -> dict[str, str]:
        """Return why steps must not act, by step ID."""
        steps = [step for step in actions_in(steps) if step.consequences]
        if not steps:
            return {}
        cluster = observe(frozenset({HA}))
        if needs_volumes(cluster, steps, self.known) or not cluster.ha.resources.is_read:
            cluster = observe(READS)
        if not cluster.ha.resources.is_read:
            return dict.fromkeys((step.id for step in steps), HA_UNREAD)
        together = self.findings(cluster, steps)
        if not together:
            return {}
        alone = {step.id: found[0] for step in steps if (found := self.findings(cluster, (step,)))}
        refused = alone or dict.fromkeys((step.id for step in steps), together[0])
        return {name: f"{finding.message} ({finding.code})" for name, finding in refused.items()}

    def findings(self, cluster: Cluster, steps: Iterable[Step]) -> list[Finding]:
        """Return the findings of *steps* that the operator has not accepted."""
        accepted = {(risk.code, risk.subject) for risk in self.accepted}
        found = overwrite_findings(cluster, steps, self.known)
        return [finding for finding in found if (finding.code, finding.subject) not in accepted]
