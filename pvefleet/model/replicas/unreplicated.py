"""Which guests left unreplicated data on a node, and what would overwrite that data when the node returns.

A migration transfers the state of a guest's replication jobs to the new node. A guest that HA recovered, or whose
configuration was moved, arrives without that state. Its job back to the old node has therefore never succeeded.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from parsers.replication_cfg import ReplicationJob
from pvefleet.core.advice import Fix, NextStep, manual_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import UNREPLICATED_DATA
from pvefleet.core.findings.replication import POWER_ON_OVERWRITES_DATA
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.model.advice.advice_facts import with_advice_facts
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.guests.ownership import owners_in, reported_guests
from pvefleet.model.ha.failback import failback_commands
from pvefleet.model.ha.possible_moves import HaMove, MoveCause, moves_when_armed, would_leave
from pvefleet.model.ha.state import HaModel, build_ha_model, is_wanted_by_ha
from pvefleet.model.membership import in_no_cluster, membership
from pvefleet.model.names import node_names
from pvefleet.model.nodes.black_box import last_seen_guests

_CHECK_BEFORE_POWER_ON = (
    remark("It was not checked whether the return of {subject} would overwrite unreplicated data"),
    pvefleet_step("check that risk", TaskCall("cluster.status"), condition="Before you power {subject} on"),
)
_CHECK_FAILBACK = pvefleet_step(
    "check that HA would not move the guests back",
    TaskCall("cluster.status"),
    condition="Before you power {subject} on",
)
_HA_RECOVERY_SECONDS = 300
"""HA needs two minutes to fence a node, and up to three if the node was the CRM master."""
_WAIT_FOR_RUN = pvefleet_step("The last run fails within about two minutes", TaskCall("cluster.status --watch 10"))


@dataclass(frozen=True, slots=True)
class DisplacedGuest:
    """A guest whose next replication to a node would be the first one from its current owner.

    Attributes:
        job: the replication job that leads to the node.
        owner: the node that has the guest now, by its name in hosts.toml.
        confirmed: False if the owner's job state was not read and no other source shows that the guest has moved.
        new_job: the owner has no snapshot of the job, so it did not start the guest from that job's replica.
        fails_back: HA would migrate the guest to the node. A migration uses the job even if the job is disabled.
        rebalances: HA's load balancer may migrate the guest to the node, regardless of its failback setting.
        running: the job is running. Disabling a job does not end its run, which keeps trying to reach the node.
    """

    job: ReplicationJob
    owner: str
    confirmed: bool
    new_job: bool
    fails_back: bool
    rebalances: bool
    running: bool

    @property
    def moved_by_ha(self) -> bool:
        """Whether HA may migrate the guest to the node when the node returns."""
        return self.fails_back or self.rebalances

    @property
    def at_risk(self) -> bool:
        """Whether the node's return would overwrite the guest's old volumes there."""
        return self.moved_by_ha or self.running or not self.job.disabled


def displaced_guests(facts: ClusterFacts, node: str) -> Iterator[DisplacedGuest]:
    """Yield the guests that may have unreplicated data on *node*. Requires the REPLICATION and HA sections."""
    names = node_names(facts)
    target = names.in_cluster(node)
    jobs, owners = _jobs_and_owners(facts)
    leading = [
        job
        for job in jobs
        if not job.remove_job and _leads_to(job, names.in_cluster(owners.get(job.guest, node)), target)
    ]
    if not leading:
        return
    remembered = last_seen_guests(facts, node)
    moves = {(move.vmid, move.cause is MoveCause.BALANCER) for move in _ha_moves(facts) if move.node == node}
    synced = {other.name: _synced_guests(other, target) for other in facts.nodes}
    syncing = {other.name: _syncing_guests(other, target) for other in facts.nodes}
    replicated = {other.name: _jobs_with_snapshots(other) for other in facts.nodes}
    for job in leading:
        owner = owners[job.guest]
        done, held = synced.get(owner), replicated.get(owner)
        not_reversed = job.source == target
        if done is not None and job.guest in done and not not_reversed:
            continue
        was_there = not_reversed or job.guest in remembered
        yield DisplacedGuest(
            job=job,
            owner=owner,
            confirmed=done is not None or was_there,
            new_job=held is not None and job.id not in held and not was_there,
            fails_back=(job.guest, False) in moves,
            rebalances=(job.guest, True) in moves,
            running=job.guest in syncing.get(owner, ()),
        )


@cached_per_facts
def _ha_moves(facts: ClusterFacts) -> frozenset[HaMove]:
    return moves_when_armed(build_ha_model(facts))


@cached_per_facts
def endangered_by_power_on(facts: ClusterFacts) -> Mapping[str, tuple[DisplacedGuest, ...]]:
    """Map each offline node to the guests whose unreplicated data its return would, or might, overwrite."""
    return {node.name: _endangered_guests(facts, node.name) for node in facts.nodes if is_down(facts, node.name)}


@cached_per_facts
def endangered_by_rejoin(facts: ClusterFacts) -> Mapping[str, tuple[DisplacedGuest, ...]]:
    """Like :func:`endangered_by_power_on`, for nodes that are running outside the quorate partition.

    A fenced node reboots into this state. It refuses a replica while its own /etc/pve still assigns the guest to it.
    """
    lists = (node.members.or_none for node in _quorate_nodes(facts))
    offline = {member.name for members in lists if members for member in members.nodes if not member.online}
    return {
        node.name: _endangered_guests(facts, node.name)
        for node in facts.responding_nodes
        # A node that is quorate with a working pmxcfs is in a split brain, which has its own advice.
        if node.pve_name in offline and not (in_no_cluster(node) or (node.is_known_quorate and node.members.or_none))
    }


def _endangered_guests(facts: ClusterFacts, node: str) -> tuple[DisplacedGuest, ...]:
    guests = (guest for guest in displaced_guests(facts, node) if guest.at_risk and not guest.new_job)
    # An owner that is down itself replicates nothing, and nothing can show what its jobs have done.
    return tuple(guest for guest in guests if guest.confirmed or not is_down(facts, guest.owner))


def is_down(facts: ClusterFacts, node: str) -> bool:
    """Check that *node* neither responds nor is in the membership of another node."""
    return not (facts.responding_node(node) or membership(facts).seen_by(node))


def power_on_findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield a finding for each offline or isolated node whose return would overwrite unreplicated data."""
    for node, endangered in endangered_by_power_on(facts).items():
        if guests := [guest for guest in endangered if guest.confirmed]:
            yield _overwrite_finding("powering on", node, guests, protection_fix(facts, node))
    for node, endangered in endangered_by_rejoin(facts).items():
        if guests := [guest for guest in endangered if guest.confirmed]:
            yield _overwrite_finding("reconnecting", node, guests, rejoin_protection_fix(facts, node))


def _overwrite_finding(action: str, node: str, guests: Sequence[DisplacedGuest], fix: Fix) -> Finding:
    vmids = [guest.job.guest for guest in guests]
    names = f"{'guest' if len(guests) == 1 else 'guests'} {listed(list(map(str, vmids)))}"
    message = f"{action} {node} would overwrite the unreplicated data of {names}"
    evidence = [overwrite_cause(guest) for guest in guests]
    return POWER_ON_OVERWRITES_DATA.finding(node, message, evidence, fix=fix, affected=vmids)


def rejoin_protection_fix(facts: ClusterFacts, node: str) -> Fix:
    """Return the steps after which the isolated *node* can be reconnected; none if no data is at risk."""
    facts = with_advice_facts(facts)
    guests = [guest for guest in endangered_by_rejoin(facts).get(node, ()) if guest.confirmed]
    if not guests:
        return wait_for_recovery(facts, node) if node in endangered_by_rejoin(facts) else ()
    keep_out = manual_step(f"Keep {node} out of the cluster until its unreplicated data is protected")
    if _is_ha_known(facts) and (step := _step_without_runbook(guests)):
        return keep_out, step
    if _is_ha_known(facts) and not any(guest.rebalances for guest in guests):
        return keep_out, *_direct_protection(facts, guests)
    runbook = TaskCall("runbook.run lost-node --set", f"node={node}")
    return keep_out, pvefleet_step("Suspend replication and HA failback with the runbook", runbook)


def wait_for_recovery(facts: ClusterFacts, node: str) -> Fix:
    """Return the steps for an isolated node whose replicated guests HA is about to recover."""
    ha, (jobs, owners) = build_ha_model(facts), _jobs_and_owners(facts)
    if not is_recovery_under_way(ha, node):
        return ()
    managed = {resource.vmid for resource in ha.resources.or_else({}).values() if is_wanted_by_ha(resource)}
    if not any(job.guest in managed and owners.get(job.guest) == node for job in jobs):
        return ()
    text = f"Keep {node} out of the cluster: HA is recovering its guests, and its return would overwrite their data"
    return remark(text), pvefleet_step("Wait for the recovery", TaskCall("cluster.status --watch 10"))


def is_recovery_under_way(ha: HaModel, node: str) -> bool:
    """Check that HA is armed, and that *node* has failed too recently for HA to have recovered its guests."""
    age = next((lrm.age for lrm in ha.lrms if lrm.name == node), None)
    return bool(ha.manager and not ha.manager.disarm) and age is not None and age <= _HA_RECOVERY_SECONDS


def rejoin_refusals(facts: ClusterFacts, node: str) -> Iterator[Finding]:
    """Yield the risks of a change that brings the isolated *node* back. Requires the REPLICATION and HA sections."""
    check = pvefleet_step("The state of the job could not be read. Check it", TaskCall("replication.status"))
    fix = rejoin_protection_fix(facts, node) or (check,)
    for guest in endangered_by_rejoin(facts).get(node, ()):
        vmid, verb = str(guest.job.guest), "would" if guest.confirmed else "may"
        message = f"reconnecting {node} {verb} overwrite the unreplicated data of guest {vmid}"
        yield UNREPLICATED_DATA.finding(vmid, message, [overwrite_cause(guest)], fix=fix)


def disable_command(jobs: Iterable[str]) -> TaskCall:
    """Return the command that keeps the *jobs* from overwriting the data on a failed node."""
    return TaskCall("replication.disable", ",".join(jobs))


def _disable_steps(guests: Sequence[DisplacedGuest]) -> Fix:
    jobs = [guest.job.id for guest in guests if not guest.job.disabled]
    text = f"Disable job {jobs[0]}" if len(jobs) == 1 else "Disable the jobs"
    return (pvefleet_step(text, disable_command(jobs)),) if jobs else ()


def _failback_steps(facts: ClusterFacts, vmids: Collection[int]) -> Iterator[NextStep]:
    for command in failback_commands(build_ha_model(facts), vmids, "no"):
        yield pvefleet_step("Turn HA failback off until the data is salvaged", command)


def _direct_protection(facts: ClusterFacts, guests: Sequence[DisplacedGuest]) -> Fix:
    """The runbook would first wait until the node is unplugged, and would stop at a guest that it cannot recover."""
    return *_disable_steps(guests), *_failback_steps(facts, {guest.job.guest for guest in guests if guest.fails_back})


def protection_before_recovery(facts: ClusterFacts, node: str) -> Fix:
    """Return the steps that protect the data on *node* of the HA guests whose replicas are all on missing nodes.

    HA recovers such a guest as soon as one of those nodes is back, and the operator may power *node* on next.
    """
    facts = with_advice_facts(facts)
    ha, waiting = build_ha_model(facts), guests_awaiting_a_replica(facts, node)
    jobs = [job for job in _jobs_and_owners(facts)[0] if job.guest in waiting]
    names, enabled = node_names(facts), [job.id for job in jobs if not job.disabled]
    # The guest may also have come from the other node, so a move in either direction may overwrite data.
    places = ((job.guest, names.in_inventory(name)) for job in jobs for name in (job.source, job.target) if name)
    returning = {vmid for vmid, place in places if would_leave(ha, vmid, place)}
    disable = (pvefleet_step("Disable the replication", disable_command(enabled)),) if enabled else ()
    if not (steps := (*disable, *_failback_steps(facts, returning))):
        return ()
    return remark("If HA recovers a guest before {subject} is back, its return overwrites unreplicated data"), *steps


def guests_awaiting_a_replica(facts: ClusterFacts, node: str) -> frozenset[int]:
    """Return the replicated HA guests of the dead *node* that have no job to a node in the quorate partition."""
    facts = with_advice_facts(facts)
    jobs, owners = _jobs_and_owners(facts)
    resources = build_ha_model(facts).resources.or_else({}).values()
    managed = {resource.vmid for resource in resources if is_wanted_by_ha(resource)}
    own = [job for job in jobs if job.guest in managed and owners.get(job.guest) == node and not job.remove_job]
    names = node_names(facts)
    present = [names.in_cluster(other.name) for other in facts.nodes if not is_down(facts, other.name)]
    covered = {job.guest for job in own for name in present if _leads_to(job, names.in_cluster(node), name)}
    return frozenset(job.guest for job in own) - covered


def _owns_guests(facts: ClusterFacts, node: str) -> bool:
    return node in _jobs_and_owners(facts)[1].values()


def _step_without_runbook(guests: Sequence[DisplacedGuest]) -> NextStep | None:
    """Return the next step that protects the data of *guests*; None if only the runbook can, because HA would move one.

    An enabled job is disabled whether or not it is running, so that the advice does not change with each retry.
    """
    if any(not (guest.job.disabled or guest.moved_by_ha) for guest in guests):
        return _disable_steps(guests)[0]
    return None if any(guest.moved_by_ha for guest in guests) else _WAIT_FOR_RUN


def protection_fix(facts: ClusterFacts, node: str) -> Fix:
    """Return the steps after which the offline ``{subject}`` can be powered on; none if no data is at risk.

    If *facts* cannot rule out the risk, the steps say so. Disabling the jobs suffices only if HA would not move a guest
    back and no job is running.
    """
    facts = with_advice_facts(facts)
    guests = endangered_by_power_on(facts).get(node, ())
    if not any(guest.confirmed for guest in guests):
        return _CHECK_BEFORE_POWER_ON if is_power_on_unchecked(facts, node) else ()
    alternative = replace(POWER_ON_OVERWRITES_DATA.fix[-1], text="follow the whole recovery", condition="Alternatively")
    if any(guest.fails_back for guest in guests) and _owns_guests(facts, node):
        return POWER_ON_OVERWRITES_DATA.fix[0], *_direct_protection(facts, guests)
    if any(guest.fails_back for guest in guests) and not any(guest.rebalances for guest in guests):
        return POWER_ON_OVERWRITES_DATA.fix[0], *_direct_protection(facts, guests), alternative
    step = _step_without_runbook(guests)
    if step is None:
        return POWER_ON_OVERWRITES_DATA.fix
    if step is _WAIT_FOR_RUN:
        return manual_step("Keep {subject} powered off until the running replication has ended"), step
    if any(guest.moved_by_ha for guest in guests):
        keep_off, runbook = POWER_ON_OVERWRITES_DATA.fix
        return keep_off, step, replace(runbook, text="Then suspend the HA failback with the runbook")
    until = "are disabled and no longer running" if any(guest.running for guest in guests) else "are disabled"
    return (
        manual_step(f"Keep {{subject}} powered off until the jobs {until}"),
        step,
        *(() if _is_ha_known(facts) else (_CHECK_FAILBACK,)),
        alternative,
    )


def begins_with_protection(fix: Fix) -> bool:
    """Check that the first command of *fix* keeps the return of a failed node from overwriting its data."""
    first = next((step for step in fix if step.command), None)
    if first is None:
        return False
    if first.task in ("ha.set", "ha.set-group"):
        return first.arguments[-2:] == ("--failback", "no")
    return first.task == "replication.disable" or first.arguments[:2] == ("runbook.run", "lost-node")


def caution_without_quorum(facts: ClusterFacts) -> Iterator[NextStep]:
    """Warn of each dead node to which a job has only failed from its present source. Its protection needs quorum."""
    facts = with_advice_facts(facts)
    states = [state for source in facts.responding_nodes for state in source[REPLICATION].states.or_else(())]
    for node in (node.name for node in facts.nodes if is_down(facts, node.name)):
        target = node_names(facts).in_cluster(node)
        if vmids := {
            state.guest for state in states if state.target == target and state.fail_count and not state.last_sync
        }:
            guests = f"{'guest' if len(vmids) == 1 else 'guests'} {listed(sorted(vmids))}"
            yield remark(
                f"The return of {node} may overwrite the unreplicated data of {guests}. If you can, restore quorum "
                f"without {node}, and protect that data first"
            )


def is_power_on_unchecked(facts: ClusterFacts, node: str) -> bool:
    """Check that *node* is missing from a quorate cluster, and that *facts* cannot tell what its return overwrites."""
    return is_return_unchecked(facts, node, endangered_by_power_on(facts).get(node))


def is_return_unchecked(facts: ClusterFacts, node: str, endangered: Sequence[DisplacedGuest] | None) -> bool:
    """Check that the *endangered* guests of a missing node are uncertain. None means that the node is present."""
    quorate = _quorate_nodes(facts)
    if endangered is None or not quorate:
        return False
    are_jobs_known = any(peer[REPLICATION].jobs.or_none for peer in quorate)
    if not (are_jobs_known and reported_guests(facts, needs_quorum=True).is_read):
        return True
    if any(not guest.confirmed for guest in endangered):
        return True
    return not _is_ha_known(facts) and any(not guest.new_job for guest in displaced_guests(facts, node))


def _is_ha_known(facts: ClusterFacts) -> bool:
    return build_ha_model(facts).resources.is_read


def _quorate_nodes(facts: ClusterFacts) -> list[NodeFacts]:
    return [node for node in facts.responding_nodes if node.is_known_quorate]


def overwrite_cause(guest: DisplacedGuest) -> str:
    """Describe what would overwrite the guest's old volumes."""
    causes = [] if guest.job.disabled else [f"replication job {guest.job.id} is enabled"]
    if guest.running and guest.job.disabled:
        causes.append(f"replication job {guest.job.id} is disabled, but its last run has not ended")
    if guest.fails_back:
        causes.append("HA would fail the guest back, which replicates even with a disabled job")
    if guest.rebalances:
        causes.append("HA's load balancer may migrate the guest back, which replicates even with a disabled job")
    return f"guest {guest.job.guest} is now on {guest.owner}: {', and '.join(causes)}"


def _jobs_and_owners(facts: ClusterFacts) -> tuple[tuple[ReplicationJob, ...], Mapping[int, str]]:
    """Return the jobs and each guest's owner, as the quorate nodes report them."""
    quorate = _quorate_nodes(facts)
    file = next((node[REPLICATION].jobs.value for node in quorate if node[REPLICATION].jobs.or_none), None)
    return file.jobs if file else (), owners_in(reported_guests(facts, needs_quorum=True).or_else({}))


def _leads_to(job: ReplicationJob, owner: str, target: str) -> bool:
    # The scheduler reverses a job whose target has become the guest's owner.
    return owner != target and (job.source if job.source and job.target == owner else job.target) == target


def _synced_guests(node: NodeFacts, target: str) -> frozenset[int] | None:
    states = node[REPLICATION].states.or_none
    if states is None:
        return None
    return frozenset(state.guest for state in states if state.target == target and state.last_sync)


def _syncing_guests(node: NodeFacts, target: str) -> frozenset[int]:
    """Return the guests that *node* is replicating to *target*. A run whose process was not read counts as running."""
    processes = node[REPLICATION].running.or_none
    alive = {(process.pid, process.started) for process in processes or ()}
    return frozenset(
        state.guest
        for state in node[REPLICATION].states.or_else(())
        if state.target == target and state.pid and (processes is None or (state.pid, state.ptime) in alive)
    )


def _jobs_with_snapshots(node: NodeFacts) -> frozenset[str] | None:
    held = node[REPLICATION].held.or_none
    if held is None:
        return None
    return frozenset(snapshot.name.removeprefix("__replicate_").partition("_")[0] for snapshot in held)
