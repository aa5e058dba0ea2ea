"""``cluster.start``: after the nodes are powered on, start the guests that were running before, and arm HA.

HA starts its guests once it is armed, and the nodes start the guests with ``onboot: 1`` while they boot. This run
starts the rest, in startup order. Each step is complete by itself, so a new run can retry whatever has failed.
A guest that the run leaves out is recorded as owed a start (:mod:`pvefleet.model.guests.owed`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby

from pvefleet.core.advice import NextStep, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.site import SITE_NODE_UNREACHABLE, SITE_SHUTDOWN_NOT_RECORDED
from pvefleet.core.formatting import count, listed
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.reports.runs import Details, GuestMove
from pvefleet.engine.steps import ActionStep, Step, VerificationStep
from pvefleet.facts.runs.last_shutdown import StartState
from pvefleet.facts.section import STANDBYS
from pvefleet.features.cluster_power import autostart, cluster_checks, cluster_steps, shutdown_marker
from pvefleet.features.cluster_power.startup_order import (
    ClusterGuest,
    provider_level,
    start_groups,
    with_provider_levels,
)
from pvefleet.features.cluster_power.wanted_guests import LeftOut, left_out_guests, wanted_guests
from pvefleet.features.guests import start_checks
from pvefleet.features.guests.backup import hold, standby
from pvefleet.features.guests.comparison.unconfigured import owed_without_config
from pvefleet.features.guests.locks.removal import unlock_command
from pvefleet.features.guests.owed_steps import forget_starts_step, owe_starts_step
from pvefleet.features.guests.steps import gates, guest_marks, guest_state, pending_imports
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.guests.steps.state_deviations import GuestPromise
from pvefleet.features.ha import disarm_steps, keep_in_place, keep_stopped
from pvefleet.features.ha.disarm import ArmHa
from pvefleet.features.ha.keep_in_place import KeptGuest
from pvefleet.features.ha.resource_steps import IGNORED, STARTED, settings_of
from pvefleet.features.ha.standby_gate import started_by_armed_ha, with_standby_gate
from pvefleet.features.maintenance import ceph_steps
from pvefleet.features.maintenance.ceph_steps import CephBefore
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests import owed
from pvefleet.model.guests.guest import GuestState
from pvefleet.model.guests.ownership import unanimous_owners
from pvefleet.model.runs.last_shutdown import marked_shutdown

_HA_START_TIMEOUT = 600.0
_CEPH_TIMEOUT = 900.0
_UNLOCK_TIMEOUT = 30.0
_LOCAL_LOCKS = frozenset({"backup", "disk", "fstrim", "snapshot", "snapshot-delete"})
"""Locks that leave a guest's disks intact if their task dies, and whose task runs on the guest's own node."""
_CROSS_NODE_LOCKS = frozenset({"clone", "migrate"})


@dataclass(frozen=True, slots=True)
class Premise:
    """The facts that the start plan depends on.

    Attributes:
        through: the node that runs ``ha-manager`` to arm HA; empty if HA is armed or was disarmed before the shutdown.
        guests: the guests that this run starts, unless they are running by then.
        by_ha: the guests that HA starts.
        ceph: Ceph's state before the shutdown; None without Ceph.
        services: the nodes whose stopped HA services are started to arm HA.
        kept_off: the guests whose ``onboot`` option is restored.
        nodes: the nodes whose shutdown marker is updated.
        locked: the guests whose stale lock is removed, each with that lock.
        kept: the guests that HA must not migrate, because that would overwrite unreplicated data.
        still_owed: the guests that this run leaves out and records as owed a start, each with the reason.
        settled: the guests that the run removes from that record.
        recorder: the node that writes that record and the record of holds.
        stay_stopped: the ignored resources whose guests HA would start when it is armed.
        held_off: the guests that were held after the shutdown had cleared their ``onboot``. Their release restores it.
    """

    through: str
    guests: tuple[ClusterGuest, ...]
    by_ha: tuple[ClusterGuest, ...]
    ceph: CephBefore | None = None
    services: tuple[str, ...] = ()
    kept_off: tuple[ClusterGuest, ...] = ()
    nodes: tuple[str, ...] = ()
    locked: tuple[tuple[PlacedGuest, str], ...] = ()
    kept: tuple[KeptGuest, ...] = ()
    still_owed: tuple[tuple[int, str], ...] = ()
    settled: tuple[int, ...] = ()
    recorder: str = ""
    stay_stopped: tuple[str, ...] = ()
    held_off: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class StartCluster(Procedure[Premise]):
    """Start the guests that were running before the cluster was shut down.

    Attributes:
        ran: those guests, from the journal of ``cluster.shutdown``; None if there is no journal.
        since: when that shutdown began.
        arms: arm HA at the end. False if HA was already disarmed before the shutdown.
        through: the node through which the shutdown disarmed HA. It is used while the nodes are booting and none
            accepts HA commands yet.
        services: the nodes whose HA services the shutdown has stopped.
        ceph: Ceph's state before the shutdown; None without Ceph.
        key: distinguishes this run's tasks from those of other runs.
        kept_off: the guests whose ``onboot`` option the shutdown has cleared.
        shutdown: the shutdown's run, if the nodes have its marker.
        requires_state: for a start by the agent, the state that the shutdown's marker must still have.
        discard: start nothing and leave HA as it is; only restore ``onboot`` and ``noout``, close the marker, and
            forget the guests that an earlier start has left out.
        unrecorded: the nodes that missed the shutdown, and for which it is unknown what was running.
        boots: each node's boot ID before the shutdown.
        standbys: the standbys that the shutdown knew. This host's hosts.toml may lack them.
    """

    name = "cluster.start"
    extra_reads = frozenset({STANDBYS})
    traits = Traits(
        members_only=True, edits_cluster_files=False, per_guest_codes=start_checks.CODES, step_guard=with_standby_gate
    )

    ran: tuple[ClusterGuest, ...] | None = None
    since: str = ""
    arms: bool = True
    through: str = ""
    services: tuple[str, ...] = ()
    ceph: CephBefore | None = None
    key: str = ""
    accepted: tuple[str, ...] = ()
    kept_off: tuple[int, ...] = ()
    shutdown: str = ""
    requires_state: str = ""
    discard: bool = False
    unrecorded: tuple[str, ...] = ()
    boots: Mapping[str, str] = field(default_factory=dict)
    standbys: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        if self.discard:
            return "discard the record of the cluster shutdown; start no guest, and leave HA as it is"
        if self.ran is None:
            return "start the guests that have onboot enabled or are still waiting for a start"
        return f"start the guests that were running before the cluster shutdown{self.since and f' at {self.since}'}"

    @property
    def nothing_to_do_reason(self) -> str:
        if self.discard:
            return "no cluster shutdown is waiting for a start"
        guests = "all guests that were running before are running"
        if self._excluded_nodes:
            guests += f" except on {listed(self._excluded_nodes)}"
        return f"the cluster is quorate, {guests}, and HA is in its previous state"

    def including(self, earlier: StartCluster) -> StartCluster:
        """Return a start that also reverses an *earlier* shutdown, after which the cluster was never fully started."""
        guests = {guest.vmid: guest for guest in (*(self.ran or ()), *(earlier.ran or ()))}
        return replace(
            self,
            ran=tuple(guests.values()),
            arms=self.arms or earlier.arms,
            through=self.through or earlier.through,
            services=self.services or earlier.services,
            ceph=earlier.ceph or self.ceph,
            kept_off=tuple(dict.fromkeys((*self.kept_off, *earlier.kept_off))),
            unrecorded=tuple(dict.fromkeys((*self.unrecorded, *earlier.unrecorded))),
            standbys=tuple(dict.fromkeys((*self.standbys, *earlier.standbys))),
        )

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        if self.discard:
            return
        for node in cluster.nodes:
            if not node.responded:
                yield SITE_NODE_UNREACHABLE.finding(node.name, f"{node.name} is unreachable")
        owners = unanimous_owners(cluster).or_else({})
        yield from pending_imports.blocking_import_findings(cluster, ((node, vmid) for vmid, node in owners.items()))
        yield from self._guest_findings(cluster)
        if self.ran is None:
            message = "no cluster.shutdown run is recorded, so only guests with onboot enabled are started"
            if waiting := sorted(owed.owed_starts(cluster).or_else(())):
                message += f", and the guests that are still waiting for a start: {listed(waiting)}"
            yield SITE_SHUTDOWN_NOT_RECORDED.finding(cluster.name or "cluster", message)
        for name in self.unrecorded:
            message = (
                f"{name} missed the shutdown and has no recent black box record, so only HA and onboot start its guests"
            )
            fix = (
                pvefleet_step("Check for other guests", TaskCall("guest.start --was-running @node-{subject} --plan")),
            )
            yield SITE_SHUTDOWN_NOT_RECORDED.finding(name, message, fix=fix)

    def _guest_findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the instances on a standby, which refuse the run, and the findings that exclude only one guest."""
        left_out = self._left_out(cluster)
        started = {guest.vmid for guest in self._wanted(cluster)} - left_out.keys()
        # HA or a late node may start a guest that is left out.
        may_start = started | {vmid for vmid, why in left_out.items() if why.stays_owed}
        may_start |= started_by_armed_ha(cluster) if self.arms else set()
        yield from standby.start_findings(cluster, may_start)
        yield from standby.undeclared_findings(cluster, self.standbys if may_start else ())
        yield from start_checks.data_findings(cluster, started | {vmid for vmid, why in left_out.items() if why.code})

    @property
    def _excluded_nodes(self) -> tuple[str, ...]:
        """The unreachable nodes that the operator has accepted to leave out."""
        keys = (key.partition(":") for key in self.accepted)
        return tuple(subject for code, _, subject in keys if code == SITE_NODE_UNREACHABLE.code)

    def plan_details(self, premise: Premise | None, cluster: Cluster) -> Details:
        places = cluster.guests_by_vmid
        own = {guest.vmid for guest in premise.guests} if premise else set()
        managed = self._managed(cluster).keys() - own
        rows, left_out = [], self._left_out(cluster)
        for guest in self._wanted(cluster):
            why = how = ""
            if guest.vmid in left_out:
                why = left_out[guest.vmid].reason
            elif places[guest.vmid].state is GuestState.RUNNING:
                how = "runs already"
            else:
                how = "started by HA" if guest.vmid in managed else "started"
            rows.append(GuestMove(guest.vmid, guest.name, guest.node, "", None, None, False, why, (), how=how))
        return Details(guests=tuple(rows))

    def premise(self, cluster: Cluster) -> Premise:
        """Return which guests this run and HA start. Run states are left out, because they change while nodes boot."""
        nodes = tuple(node.name for node in cluster.responding_nodes) if self.shutdown else ()
        recorded, held_off = owed.recorded_starts(cluster).or_else({}), self._held_off(cluster)
        if self.discard:
            own = tuple(sorted(vmid for vmid, start in recorded.items() if start.by == self.name))
            restored = Premise("", (), (), self.ceph, kept_off=self._kept_off(cluster), nodes=nodes, held_off=held_off)
            return replace(restored, settled=own, recorder=self._recorder(cluster) if own or held_off else "")
        marked = marked_shutdown(cluster)
        # This is checked again under the lease, so only one of several agents gets past it.
        if self.requires_state and not (marked and (marked.run, marked.state) == (self.shutdown, self.requires_state)):
            raise Refused("the automatic start is no longer requested", hint=suggest(TaskCall("cluster.start")))
        if not cluster.guest_inventory.known:
            raise Refused("the guest list could not be read", hint=suggest(TaskCall("cluster.status")))
        ha = ArmHa().premise(cluster)
        places, managed = {guest.vmid: guest.node for guest in cluster.guests}, self._managed(cluster)
        wanted, left_out = with_provider_levels(cluster, self._wanted(cluster)), self._left_out(cluster)
        present = [guest for guest in wanted if guest.vmid not in left_out]
        still_owed = self._still_owed(left_out, managed)
        waiting = owed.owed_starts(cluster).or_else({}).keys() - {guest.vmid for guest in present}
        waiting |= owed_without_config(cluster).keys()
        settled = tuple(sorted(recorded.keys() - waiting - dict(still_owed).keys()))
        # If the shutdown has disarmed HA, arm it regardless of what a node that is still booting reports.
        arms = self.arms and (ha.disarmed or self.ran is not None)
        for vmid, why in left_out.items():
            if why.code and arms and managed.get(vmid) == STARTED:
                raise Refused(f"HA would start guest {vmid}, but {why.reason} ({why.code})")
            if why.code and self.ran is None:
                raise Refused(f"cannot start guest {vmid}: {why.reason} ({why.code})")
        if arms:
            # HA is armed last, which is too late for a provider. Until then, an HA guest starts like any other guest.
            early = {guest.vmid for guest in present if guest.provider_level and places[guest.vmid] == guest.node}
            early -= {guest.vmid for guest in ha.kept}
            managed = {vmid: state for vmid, state in managed.items() if not (vmid in early and state == STARTED)}
        return Premise(
            through=(ha.through or self.through) if arms else "",
            services=(ha.service_nodes or self.services) if arms else (),
            guests=tuple(guest for guest in present if guest.vmid not in managed),
            by_ha=tuple(guest for guest in present if managed.get(guest.vmid) == STARTED),
            ceph=self.ceph,
            nodes=nodes,
            kept_off=self._kept_off(cluster),
            locked=self._stale_locks(cluster, {guest.vmid for guest in present} if self.ran else set()),
            kept=ha.kept if arms else (),
            stay_stopped=ha.stay_stopped if arms else (),
            still_owed=still_owed,
            settled=settled,
            recorder=self._recorder(cluster) if still_owed or settled or held_off else "",
            held_off=held_off,
        )

    def _recorder(self, cluster: Cluster) -> str:
        """Return the node that writes to /etc/pve. A start first waits until every node can do that."""
        names = [node.name for node in cluster.responding_nodes]
        writable = [name for name in names if is_pmxcfs_writable(cluster, node=name).met] if self.discard else []
        return (writable or names)[0]

    def impact(self, premise: Premise, cluster: Cluster) -> tuple[str, ...]:
        lines = [guest.explanation for guest in premise.kept]
        if premise.still_owed:
            lines.append(
                f"not started, and reported by cluster.status until they run: {listed([*dict(premise.still_owed)])}"
            )
        return (*lines, *start_checks.doubt_notes(cluster, self._excluded_nodes))

    def advice(self, outcome: Outcome[Premise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield from keep_in_place.advice(outcome.premise.kept)
        if outcome.done and (vmids := [vmid for vmid, _ in outcome.premise.still_owed]):
            yield remark(f"not started: {gates.format_vmids(vmids)}")
            yield suggest(TaskCall("cluster.status"))

    def _kept_off(self, cluster: Cluster) -> tuple[ClusterGuest, ...]:
        responding, held = {node.name for node in cluster.responding_nodes}, self._held_off(cluster)
        return tuple(
            ClusterGuest(guest.vmid, guest.type, guest.node, guest.known_name)
            for guest in cluster.guests
            if guest.vmid in self.kept_off and guest.node in responding and guest.vmid not in held
        )

    def _held_off(self, cluster: Cluster) -> tuple[int, ...]:
        held = owed.held_guests(cluster).or_else({})
        return tuple(vmid for vmid in self.kept_off if vmid in held and not held[vmid].released)

    def _stale_locks(self, cluster: Cluster, vmids: set[int]) -> tuple[tuple[PlacedGuest, str], ...]:
        """Return the locks that no task holds. A node without quorum or power could not remove them."""
        removable = _LOCAL_LOCKS if self._excluded_nodes else _LOCAL_LOCKS | _CROSS_NODE_LOCKS
        return tuple(
            (PlacedGuest(guest.vmid, guest.type, guest.node), guest.known_lock)
            for guest in cluster.guests
            if guest.vmid in vmids and guest.known_lock in removable and guest.has_running_task.is_no
        )

    def _wanted(self, cluster: Cluster) -> tuple[ClusterGuest, ...]:
        return () if self.discard else wanted_guests(cluster, self.ran)

    def _left_out(self, cluster: Cluster) -> Mapping[int, LeftOut]:
        """Return the wanted guests that this run does not start."""
        return left_out_guests(
            cluster,
            self._wanted(cluster),
            boots=None if self.ran is None else self.boots,
            excluded_nodes=self._excluded_nodes,
            managed=self._managed(cluster),
            accepted=self.accepted,
        )

    def _still_owed(self, left_out: Mapping[int, LeftOut], managed: Mapping[int, str]) -> tuple[tuple[int, str], ...]:
        """Return the guests that ran before and are left out, with the reasons. HA may be set to keep some stopped."""
        ran = {guest.vmid for guest in self.ran or () if managed.get(guest.vmid, STARTED) == STARTED}
        return tuple((vmid, why.reason) for vmid, why in sorted(left_out.items()) if why.stays_owed and vmid in ran)

    def _managed(self, cluster: Cluster) -> Mapping[int, str]:
        """Return the guests that HA manages once it is armed, each with its requested state.

        If the HA services were stopped, the resources are ``ignored`` until then, so their recorded states are used.
        """
        ha = ArmHa().premise(cluster)
        if not self.arms and ha.disarmed:
            return {}
        left_ignored = {guest.vmid for guest in ha.kept if guest.is_ignored}
        before = {guest.vmid: guest.ha.state for guest in self.ran or () if guest.ha is not None}
        resources = cluster.ha.resources.value
        found = {guest.vmid: resources.get(guest.sid) for guest in cluster.guests}
        states = {vmid: settings_of(resource).state for vmid, resource in found.items() if resource is not None}
        now = {vmid: before.get(vmid, IGNORED) if state == IGNORED else state for vmid, state in states.items()}
        return {vmid: state for vmid, state in now.items() if state != IGNORED and vmid not in left_ignored}

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: wait for the cluster to form, start the guests in startup order, and arm HA."""
        steps = tuple(self._restore_settings(premise) if self.discard else self._steps(premise))
        if premise.nodes:
            advance = partial(shutdown_marker.advance_step, self.shutdown, nodes=premise.nodes)
            begin = (
                advance(StartState.CANCELLED, title="cancel any automatic start")
                if self.discard
                else advance(StartState.STARTING, title="record on the nodes that the cluster is starting")
            )
            close = advance(StartState.DONE, title="close the record of the shutdown")
            steps = (begin, *steps, close) if steps else (close,)
        if premise.settled:
            steps += (forget_starts_step(premise.recorder, premise.settled, id="owed/settled"),)
        if steps:
            yield Lane(steps)

    def _restore_settings(self, premise: Premise) -> Iterator[Step]:
        if premise.ceph is not None:
            yield ceph_steps.unset_noout_step(premise.ceph.through, atomic=True)
        yield from _onboot_steps(premise)

    def _ceph(self, premise: Premise) -> Iterator[Step]:
        """Yield the steps that make Ceph usable: wait for its OSDs, and unset ``noout`` if the shutdown has set it."""
        if premise.ceph is None:
            return
        yield VerificationStep(
            id="ceph",
            title="wait for the Ceph monitor quorum and for the OSDs to come up",
            done=ceph_steps.node_return_checks(premise.ceph),
            timeout=_CEPH_TIMEOUT,
        )
        yield ceph_steps.unset_noout_step(premise.ceph.through, atomic=True)

    def _start_guests(self, premise: Premise) -> Iterator[Step]:
        """Yield a step for each group. After each level of providers, wait for their storages."""
        groups = start_groups(premise.guests)
        for level, same_level in groupby(groups, provider_level):
            storages: list[str] = []
            for group in same_level:
                yield cluster_steps.start_step(group, key=self.key, last=group is groups[-1])
                storages += (name for guest in group.guests for name in guest.serves)
            if storages:
                yield cluster_steps.wait_for_storages_step(level, storages)

    def _steps(self, premise: Premise) -> Iterator[Step]:
        yield cluster_steps.wait_for_cluster_step(self._excluded_nodes)
        if premise.still_owed:
            event = self.shutdown or self.since
            yield owe_starts_step(premise.recorder, dict(premise.still_owed), id="owed", by=self.name, event=event)
        yield from self._ceph(premise)
        if premise.locked:
            yield _unlock_step(premise.locked)
        yield from keep_in_place.keep_steps(premise.kept, through=premise.through)
        yield from self._start_guests(premise)
        if premise.through:
            ignored = keep_in_place.ignored_sids(premise.kept)
            arm = disarm_steps.arm_step(
                premise.through, start_services_on=premise.services, left_ignored=ignored, atomic=True
            )
            yield from keep_stopped.around_arm_step(arm, premise.stay_stopped, through=premise.through)
        yield from _onboot_steps(premise)
        if guests := (*premise.guests, *premise.by_ha):
            promises = tuple(GuestPromise(guest.vmid, guest.type, True) for guest in guests)
            yield VerificationStep(
                id="all",
                title=f"verify that {count(len(guests), 'guest')} {'is' if len(guests) == 1 else 'are'} running again",
                done=(
                    partial(cluster_checks.all_guests_running, guests=premise.guests, key=self.key),
                    partial(guest_state.guests_as_promised, promises=promises),
                ),
                timeout=_HA_START_TIMEOUT,
            )


def _onboot_steps(premise: Premise) -> Iterator[Step]:
    if premise.kept_off:
        yield autostart.restore_step(premise.kept_off)
    if premise.held_off:
        yield hold.onboot_step(premise.recorder, premise.held_off, id="onboot/held")


def _unlock_step(locked: Sequence[tuple[PlacedGuest, str]]) -> ActionStep:
    """Return the step that removes stale locks. Its command checks on the node that no task is using the guest."""
    return ActionStep(
        id="unlock",
        title=f"remove the stale lock of {listed([f'{guest.label} ({lock})' for guest, lock in locked])}",
        gate=(),
        parallel=True,
        continues_after_failure=True,
        act=tuple(unlock_command(guest, (lock,)) for guest, lock in locked),
        done=tuple(partial(guest_marks.is_unlocked, node=guest.node, vmid=guest.vmid) for guest, _ in locked),
        timeout=_UNLOCK_TIMEOUT,
        atomic=True,
    )
