"""``node.restore``: turn a fresh installation into a lost node, and release the guests whose disks are verified."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from pvefleet.core.advice import Fix, NextStep, manual_step, native_step, pvefleet_step, remark, suggest
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.node_restore import DISKS_NOT_VERIFIED, GUEST_OPTIONS_MISSING
from pvefleet.core.findings.standby import STANDBY_NOT_CHECKED
from pvefleet.core.findings.unexplained_data import DATA_NOT_COMPARED
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.stored_names import NOT_STORED
from pvefleet.core.task_call import TaskCall
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, NothingToDo, Procedure, SafetyCritical, Traits
from pvefleet.engine.reports.runs import Details
from pvefleet.engine.special_hosts import ReinstalledHost, SpecialHosts
from pvefleet.engine.state_machine import Phase
from pvefleet.facts.backup.backups import BACKUP_LIST
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.section import STANDBYS, Reads
from pvefleet.features.guests.comparison.staleness import HOLDER, awaits_verification, is_from_rebuild
from pvefleet.features.guests.start_checks import missing_options_finding
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.guests.steps.pending_imports import blocking_import_findings, imports_into
from pvefleet.features.recovery.node_restore import replication_jobs, way_forward
from pvefleet.features.recovery.node_restore.checks import restore_findings
from pvefleet.features.recovery.node_restore.planning import (
    Accepted,
    build_premise,
    guests_to_add,
    incomplete_guests,
    unverified_guests,
)
from pvefleet.features.recovery.node_restore.premise import RestorePremise, payload
from pvefleet.features.recovery.node_restore.situation import Inputs, Mode, Situation, state_of
from pvefleet.features.recovery.node_restore.steps import STAGE_STEP, RestoreSteps, guest_lane, record_steps
from pvefleet.features.recovery.sources.node_restore import DIRECTORY, RESTORE_STATE
from pvefleet.model.cluster import Cluster

_DOUBT_CODES = (DATA_NOT_COMPARED, STANDBY_NOT_CHECKED)
_RESULT_READS: Reads = frozenset({RESTORE_STATE, HELD_GUESTS, REPLICATION_CONFIG})


@dataclass(frozen=True, slots=True)
class RestoreNode(Procedure[RestorePremise]):
    """Restore a node from a configuration backup.

    Attributes:
        backup: the time of the backup; empty to only finish an earlier restore and release guests.
        authorities: the digest of the CA in the backup.
        attempt: identifies the files that this run stages on the node.
        began: seconds since the epoch.
        nics: the operator's choice of a NIC for each old NIC name.
        off: how the operator knows that the old server or a peer is off, by node.
        confirmed_off: the peers whose BMC has reported that they are off.
        guests: guests to take from the backup although the cluster no longer has them.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    name = HOLDER
    traits = Traits(
        depends_on=tuple(
            map(
                SafetyCritical, ("quorum", "links", "members", "pmxcfs", "conf_cluster_file", "guests_owned", "folders")
            )
        ),
        keeps_backup=True,
        per_guest_codes=frozenset({DISKS_NOT_VERIFIED, GUEST_OPTIONS_MISSING, *_DOUBT_CODES}),
        next_task="cluster.status",
    )

    node: str
    backup: str = ""
    authorities: tuple[str, ...] = ()
    attempt: str = ""
    began: int = 0
    nics: Mapping[str, str] = field(default_factory=dict)
    keep_network: bool = False
    off: Mapping[str, str] = field(default_factory=dict)
    confirmed_off: tuple[str, ...] = ()
    guests: tuple[int, ...] = ()
    accepted: tuple[str, ...] = ()
    inputs: Inputs = field(default_factory=Inputs, metadata=NOT_STORED, repr=False, compare=False)

    @property
    def extra_reads(self) -> Reads:  # type: ignore[override]
        return frozenset({STANDBYS} if self.backup else {STANDBYS, BACKUP_LIST})

    @property
    def summary(self) -> str:
        if self.backup:
            return f"restore {self.node} from the backup of {self.backup}"
        return f"release the guests of {self.node} whose disks are verified"

    def detailed_summary(self, premise: RestorePremise) -> str:
        if self.backup or premise.guests or premise.finishing:
            return self.summary
        return f"update the records of the restore; no guest of {self.node} can be released"

    @property
    def special_hosts(self) -> SpecialHosts:
        return SpecialHosts(
            reinstalled=ReinstalledHost(self.node, self.authorities) if self.backup else None,
            stated_off=tuple((name, how) for name, how in self.off.items() if name != self.node),
        )

    def confirmation(self, premise: RestorePremise | None) -> Confirmation:  # noqa: ARG002
        return Confirmation(f"restore {self.node}" if self.backup else "")

    def situation(self, cluster: Cluster) -> Situation:
        """Return what *cluster* means for this restore."""
        situation = Situation(cluster, self.node, self.inputs, nics=self.nics, keep_network=self.keep_network)
        if situation.is_fresh and not self.backup:
            raise UsageError(
                f"{self.node} is a fresh installation, so a backup is required",
                hint=suggest(TaskCall("node.restore", self.node, "BACKUP")),
            )
        if unread := next(situation.unread_sources(), ""):
            raise Refused(f"cannot restore {self.node}: {unread}", hint=suggest(TaskCall("cluster.check")))
        return situation

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        situation = self.situation(cluster)
        added = guests_to_add(situation, self.guests) if self.backup else ()
        if self.backup:
            yield from restore_findings(situation, stated_off=self.off, added=added)
        for vmid, names in sorted(incomplete_guests(situation, added).items()):
            if vmid in added or (not self.backup and situation.owners[vmid][0] == situation.node.pve_name):
                yield missing_options_finding(vmid, names)
        comparison = situation.comparison
        for vmid, problem in unverified_guests(situation).items():
            yield way_forward.held_guest_finding(cluster, comparison, vmid, problem)
        if not self.backup and situation.has_quorum:
            yield from way_forward.unconfigured_findings(cluster, comparison)
            if any(is_from_rebuild(cluster, vmid) for vmid in situation.owners):
                yield from way_forward.unread_findings(cluster, comparison)
        yield from self._import_findings(situation)

    def _import_findings(self, situation: Situation) -> Iterator[Finding]:
        """Yield the imports that would stop a release. Unread imports only fail the gate: the node comes first."""
        try:
            guests = build_premise(situation, self.guests, self._accepted).guests
        except Refused:
            return  # premise() reports the refusal.
        affected = (guest for guest in guests if imports_into(situation.facts, guest.node, (guest.vmid,)))
        yield from blocking_import_findings(situation.facts, ((guest.node, guest.vmid) for guest in affected))

    @property
    def _accepted(self) -> Accepted:
        risks = [risk.partition(":") for risk in self.accepted]
        return Accepted(
            frozenset(int(subject) for code, _, subject in risks if code == DISKS_NOT_VERIFIED),
            frozenset(subject for code, _, subject in risks if code in _DOUBT_CODES),
            frozenset(int(subject) for code, _, subject in risks if code == GUEST_OPTIONS_MISSING),
        )

    def premise(self, cluster: Cluster) -> RestorePremise:
        situation = self.situation(cluster)
        premise = build_premise(situation, self.guests, self._accepted)
        if premise.mode is not Mode.FINISH or premise.added or premise.finishing or premise.guests:
            return premise
        if premise.unrecorded or premise.settled or premise.stopped_backups:
            return premise
        if not premise.has_quorum:
            raise Refused(
                f"/etc/pve on {self.node} is not writable, so its guests cannot be released",
                hint=pvefleet_step(
                    "restore more nodes until the cluster has quorum, or see", TaskCall("cluster.status")
                ),
            )
        if self.backup:
            has_holds = any(awaits_verification(cluster, vmid) for vmid in situation.owners)
            hint: Fix = (suggest(TaskCall("node.restore", self.node)),) if has_holds else ()
        else:
            hint = way_forward.first_action(
                cluster, situation.comparison, node=self.node, accepted=self._accepted.doubts
            )
        raise NothingToDo(f"{self.node} has no held guest that can be released", hint=hint)

    def lanes(self, premise: RestorePremise) -> Iterator[Lane]:
        content = payload(premise, self.inputs, attempt=self.attempt, now=self.began)
        off = (*self.off, *self.confirmed_off)
        if steps := tuple(
            RestoreSteps(self.node, premise, attempt=self.attempt, payload=content, off=off).main_steps()
        ):
            yield Lane(steps)
        if steps := tuple(record_steps(self.node, premise)):
            yield Lane(steps)
        for guest in premise.guests:
            yield guest_lane(guest, premise, self._accepted, attempt=self.attempt)
        for job in premise.jobs:
            yield replication_jobs.enable_lane(self.node, job)

    def impact(self, premise: RestorePremise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        lines = []
        if premise.mode is Mode.REBUILD:
            lines.append(f"all of /etc/pve returns to its state of {self.backup}; later changes are lost")
        if premise.network:
            lines.append(f"{self.node} gets the addresses {listed(premise.network.addresses)}")
        if premise.routing:
            packages = listed(premise.routing)
            lines.append(f"FRR routes and SDN DHCP are missing until you install {packages} and reload the network")
        if premise.mode in (Mode.JOIN, Mode.REBUILD):
            lines.append("guests get no HA, onboot, replication or backups until their disks are verified")
        if premise.guests:
            lines.append("HA starts its resources among the guests that are released")
        return tuple(lines)

    def advice(self, outcome: Outcome[RestorePremise]) -> Iterator[NextStep]:
        if outcome.is_open and outcome.phases.get(STAGE_STEP) == Phase.REFUSED:
            # A resume does not have the backup, and cannot succeed.
            yield pvefleet_step("abort the run, and then repeat node.restore", outcome.abort_command)
            yield suggest(outcome.abort_command)
        if outcome.done and outcome.observe:
            yield from _guest_advice(outcome.premise, outcome.observe(_RESULT_READS), self.node)
        if outcome.applied:
            yield from self._host_advice(outcome.premise)

    def run_details(self, outcome: Outcome[RestorePremise]) -> Details:
        state = state_of(outcome.observe(_RESULT_READS).node(self.node)) if outcome.done and outcome.observe else None
        return Details(notes=tuple(state.notes) if state and state.attempt == self.attempt else ())

    def _host_advice(self, premise: RestorePremise) -> Iterator[NextStep]:
        yield from map(remark, premise.notes)
        if premise.routing:
            text = (
                f"Guests and Ceph may depend on routes or DHCP that were not restored. On {self.node}, install "
                f"{listed(premise.routing)}, and copy your own FRR files from {DIRECTORY}/review/etc/frr. Then "
                "generate the SDN configuration"
            )
            yield native_step(text, f"pvesh set /nodes/{premise.pve_name}/network", node=self.node)
        if premise.mode is not Mode.FINISH:
            yield remark(f"The replaced files are in {DIRECTORY}/replaced on {self.node}")
        if premise.mode is Mode.HOST_ONLY:
            yield pvefleet_step(f"{self.node} is standalone. To join it", TaskCall("cluster.join", self.node))
        elif not premise.will_have_quorum:
            yield manual_step(f"{self.node} has no quorum yet, so its guest services stay off. Restore the next node")
            again = TaskCall("node.restore", self.node)
            yield pvefleet_step("run", again, condition="If quorum returns in another way")


def _guest_advice(premise: RestorePremise, cluster: Cluster, name: str) -> Iterator[NextStep]:
    """Yield what to do about the replication jobs and the guests that the restore has disabled or held."""
    node = cluster.node(name)
    config, held = node.replication_jobs.or_none, node.held_guests.or_none
    enabled = {job.id for job in config.jobs if not job.disabled} if config else set()
    if disabled := [job for job in premise.jobs if job not in enabled]:
        yield pvefleet_step(
            f"Replication {'stays' if config else 'may still be'} disabled for {listed(disabled)}, because the old "
            "disks on the target may have unreplicated data. Save it before you enable these jobs",
            TaskCall("guest.salvage", premise.finishing[0] if len(premise.finishing) == 1 else "NODE"),
        )
    if premise.kept_jobs:
        yield remark(
            f"Replication stays disabled for {listed(premise.kept_jobs)}, because it would delete a disk that the "
            "guest's configuration lacks"
        )
    if held is None:
        return
    if released := [guest.vmid for guest in premise.guests if guest.vmid not in held]:
        yield remark(f"Released {format_vmids(released)}")
    if stopped := [vmid for vmid, _ in premise.starts if vmid in released]:
        yield pvefleet_step("Start the guests that start at boot", TaskCall("guest.start", selector_for(stopped)))
    kept = [vmid for vmid in sorted(held) if awaits_verification(cluster, vmid)]
    if premise.unconfigured:
        yield remark(f"Without a configuration: {format_vmids(premise.unconfigured)}")
    if premise.will_have_quorum and (kept or premise.unconfigured or premise.mode is Mode.REBUILD):
        if kept:
            yield remark(f"Still held: {format_vmids(kept)}")
        command = TaskCall("node.restore", name)
        condition = "When all nodes and storages are back" if premise.mode is not Mode.FINISH else ""
        text = "compare the guests with their disks and backups"
        yield pvefleet_step(text if condition else text.capitalize(), command, condition=condition)
        yield suggest(command)
