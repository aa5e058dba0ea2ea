"""The steps of ``node.restore`` and their checks."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import partial

from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.engine import detached, expected_findings
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.consequences import QuorumGain
from pvefleet.engine.expected_findings import Expected
from pvefleet.engine.lanes import Lane
from pvefleet.engine.steps import ActionStep, DecisionStep, OnResume, Revert, Step
from pvefleet.features.guests.backup import hold
from pvefleet.features.guests.comparison.compare import compare_with_config
from pvefleet.features.guests.comparison.staleness import HOLDER
from pvefleet.features.guests.owed_steps import forget_starts_step, owe_starts_step
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.guests.steps.pending_imports import no_import_pending
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.membership.join_checks import login_works
from pvefleet.features.recovery.node_restore import disks, replication_jobs
from pvefleet.features.recovery.node_restore.checks import has_ssh_responded, membership_signs
from pvefleet.features.recovery.node_restore.node_program import REVERT_SECONDS
from pvefleet.features.recovery.node_restore.planning import Accepted, identity_of
from pvefleet.features.recovery.node_restore.premise import RestorePremise, program_text
from pvefleet.features.recovery.node_restore.situation import (
    Mode,
    addresses_on,
    ip_addresses,
    is_empty_and_alone,
    is_running_member,
    state_of,
)
from pvefleet.features.recovery.sources.node_restore import DIRECTORY, RESTORE_STATE
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests.owed import WITHOUT_CONFIG
from pvefleet.model.runs import detached_tasks
from pvefleet.model.verdict import MET, Check, Verdict, failed_permanently, first_unmet, unmet

PING = f"""\
command -v ping >/dev/null || {{ echo "ping is not installed"; exit {REFUSED}; }}
answered=$(for address; do ping -n -q -c 2 -i 0.5 -W 1 "$address" >/dev/null 2>&1 && echo "$address" & done; wait)
[ -n "$answered" ] || exit 0
echo $answered responds to ping
exit {REFUSED}
"""
"""Refuses if one of the addresses in its arguments responds."""
STAGE_STEP = "stage"
"""The ID of the step that copies the backup's files to the node."""
_SHORT_TIMEOUT, _LONG_TIMEOUT = 30.0, 300.0


def has_stage(cluster: Cluster, *, node: str, stages: Sequence[str], attempt: str = "") -> Verdict:
    """Check that *node* has recorded one of *stages*; for this *attempt*, if it is given."""
    state = cluster.node(node)[RESTORE_STATE].value
    is_complete = attempt in ("", state.attempt) and not state.stages.isdisjoint(stages)
    return MET if is_complete else unmet(f"{node} has not completed this step")


def is_staged(cluster: Cluster, *, node: str, attempt: str, wanted: bool = True) -> Verdict:
    """Check that the files of this attempt are on *node* or, unless *wanted*, that they are not."""
    state = cluster.node(node)[RESTORE_STATE].value
    if (state.has_payload and state.attempt == attempt) == wanted:
        return MET
    return unmet(f"the files from the backup are {'not' if wanted else 'still'} on {node}")


def _has_backup(_cluster: Cluster) -> Verdict:
    return failed_permanently(
        f"the backup was not copied to the node yet; run {PROGRAM} run.clean, then node.restore again"
    )


def is_old_node_absent(cluster: Cluster, *, node: str) -> Verdict:
    """Check that no member sees the old node."""
    signs = membership_signs(cluster, node)
    return failed_permanently(f"the old {node} shows a sign of life: {signs[0]}") if signs else MET


def is_source_unchanged(cluster: Cluster, *, source: str, fingerprint: str) -> Verdict:
    """Check that the member still runs with the corosync.conf and authkey that the node gets."""
    member = cluster.node(source)
    if not is_running_member(member):
        return unmet(f"corosync or pmxcfs on {source} does not respond")
    if identity_of(member) != fingerprint:
        return failed_permanently(
            f"corosync.conf or the authkey has changed; run {PROGRAM} run.clean, then start again"
        )
    return MET


def is_no_member_left(cluster: Cluster, *, peers: Sequence[str], must_respond: Sequence[str]) -> Verdict:
    """Check that every other node is still a fresh installation, or still silent if it was confirmed off."""
    for peer in (cluster.node(name) for name in peers):
        if peer.responded and not is_empty_and_alone(peer):
            return unmet(f"{peer.name} is running, and may have a newer /etc/pve")
        if has_ssh_responded(peer) or (not peer.responded and peer.name in must_respond):
            return unmet(f"{peer.name} could not be read, and may have a newer /etc/pve")
    return MET


def has_addresses(cluster: Cluster, *, node: str, addresses: Sequence[str]) -> Verdict:
    """Check that the network configuration is in effect."""
    host = cluster.node(node)
    state = state_of(host)
    is_idle = detached_tasks.is_not_running(cluster, node=node, task="restore-network").met
    if state and "network-reverted" in state.stages and is_idle:
        why = f"{node} has reverted the network configuration, because it was not confirmed in time"
        return Verdict(False, why, final=True, needs_second_poll=True)
    missing = [address for address in ip_addresses(addresses) if address not in addresses_on(host)]
    hint = f"if it has rebooted, run {PROGRAM} run.clean, then node.restore again"
    return unmet(f"{node} does not have the address {listed(missing)}; {hint}") if missing else MET


def is_running_with_cluster(cluster: Cluster, *, node: str, source: str, is_clustered: bool) -> Verdict:
    """Check that pmxcfs runs on *node* and, if it joins *source*, that it has adopted that member's /etc/pve."""
    host = cluster.node(node)
    if not host.known_guests.is_read or (is_clustered and not host.quorum.is_read):
        return unmet(f"pmxcfs or corosync is not running on {node} yet")
    if not source:
        return MET
    if source not in cluster.membership.seen_by(node):
        return unmet(f"{source} does not see {node} as a corosync member")
    has_synced = host.fingerprint == cluster.node(source).fingerprint
    return MET if has_synced else unmet(f"{node} has not received /etc/pve from {source} yet")


def has_guests(cluster: Cluster, *, node: str, vmids: Sequence[int]) -> Verdict:
    """Check that these guests exist, on whichever node."""
    missing = sorted(set(vmids) - {guest.vmid for guest in cluster.node(node).known_guests.or_else(())})
    return unmet(f"the cluster does not have {format_vmids(missing)}") if missing else MET


def are_disks_verified(cluster: Cluster, *, guest: PlacedGuest, accepted_doubts: Collection[str] = ()) -> Verdict:
    """Check that the guest may be released."""
    comparison = compare_with_config(cluster)
    problem = disks.disk_problem(cluster, cluster.node(guest.node), guest.vmid, comparison)
    problem = problem or disks.open_doubt(cluster, guest.vmid, comparison, accepted_doubts)
    return unmet(problem) if problem else MET


def _stays_held(cluster: Cluster, *, guest: PlacedGuest, verified: Check) -> Verdict:
    held = cluster.node(guest.node).held_guests.or_none
    if held is not None and guest.vmid not in held:
        return Verdict(True, "it is not held")
    verdict = verified(cluster)
    return Verdict(not verdict.met, verdict.why)


def _stage_argv(stage: str) -> tuple[str, ...]:
    return ("python3", "-I", "-S", f"{DIRECTORY}/program.py", stage)


def _probe(node: str, addresses: Sequence[str]) -> tuple[Command, ...]:
    argv = ("/bin/sh", "-c", PING, "pvefleet-ping", *addresses)
    note = f"check that nothing responds at {listed(addresses)}"
    return (Command(node, argv, _SHORT_TIMEOUT, note=note, may_refuse=True),) if addresses else ()


def _stage_step(
    node: str,
    stage: str,
    title: str,
    note: str,
    done: Check,
    *,
    gate: Sequence[Check] = (),
    before: Sequence[Command] = (),
    settled: Sequence[Check] = (),
    tests_login: bool = False,
    expects: tuple[Expected, ...] = (),
    gives_quorum: QuorumGain | None = None,
    reverts_itself: bool = False,
) -> ActionStep:
    """Return a step that runs a stage as a background task, which survives the loss of the connection.

    Args:
        before: commands that run first.
        settled: checks that replace :func:`_stage_has_not_failed`.
        tests_login: the stage could lock the operator out, so a new login must work afterwards.
        reverts_itself: the node reverts the stage unless a later step confirms it. The stage may cut the connection.
    """
    task = _stage_task(stage)
    settled = tuple(settled) or (_stage_has_not_failed(node, stage),)
    return ActionStep(
        id=f"{stage}/{node}",
        title=title,
        gate=(partial(detached_tasks.is_not_running, node=node, task=task), *gate),
        gate_timeout=_SHORT_TIMEOUT,
        act=(*before, detached.start(node, task, _stage_argv(stage), seconds=_LONG_TIMEOUT, note=note)),
        gives_quorum=gives_quorum,
        done=(done,),
        settled=(*settled, partial(login_works, node=node)) if tests_login else settled,
        watch=() if reverts_itself else (detached.watch_task(node, task),),
        timeout=REVERT_SECONDS + 90.0 if reverts_itself else _LONG_TIMEOUT,
        expects=expects,
        on_resume=OnResume.REPEAT if reverts_itself else OnResume.REQUIRE,
    )


def _stage_task(stage: str) -> str:
    return f"restore-{stage}"


def _stage_has_not_failed(node: str, stage: str) -> Check:
    return partial(detached_tasks.not_failed, node=node, task=_stage_task(stage))


class RestoreSteps:
    """Builds the steps for *node*. *payload* is empty in a resumed run, which relies on the staged copy."""

    def __init__(self, node: str, premise: RestorePremise, *, attempt: str, payload: bytes, off: Sequence[str]) -> None:
        self._node, self._premise, self._attempt, self._payload, self._off = node, premise, attempt, payload, off
        self._staged = partial(is_staged, node=node, attempt=attempt)
        self._absent = partial(is_old_node_absent, node=node)

    def _has(self, *stages: str) -> Check:
        return partial(has_stage, node=self._node, stages=stages, attempt=self._attempt)

    def main_steps(self) -> Iterator[Step]:
        """Yield the steps up to the start of the guest services."""
        node, premise = self._node, self._premise
        is_fresh = premise.mode is not Mode.FINISH
        # If possible, hold before the node joins. Otherwise its services stay inhibited until the hold is in effect.
        early = (
            [vmid for vmid in premise.hold if vmid not in premise.added]
            if premise.source and premise.has_quorum
            else []
        )
        if is_fresh or premise.added:
            yield self._stage()
        if is_fresh:
            yield from self._host_steps()
        if early:
            yield hold.hold_step(premise.source, early, id="hold", by=HOLDER, gate=(self._absent,))
        if premise.jobs and premise.has_quorum:
            yield replication_jobs.disable_step(premise.source or node, premise.jobs)
        if premise.mode in (Mode.JOIN, Mode.REBUILD):
            yield self._join()
        if premise.jobs and not premise.has_quorum:
            yield replication_jobs.disable_step(premise.source, premise.jobs)
        if premise.added:
            title = f"restore the configuration of {format_vmids(premise.added)}"
            done = partial(has_guests, node=node, vmids=premise.added)
            yield _stage_step(node, "guests", title, "create the files in /etc/pve", done, gate=(self._staged,))
        if is_fresh or premise.added:
            yield self._discard()
        if late := [vmid for vmid in premise.hold if vmid not in early]:
            yield hold.hold_step(node, late, id="hold-joined", by=HOLDER, gate_timeout=_SHORT_TIMEOUT)
        if premise.missing_options:
            yield hold.missing_options_step(node, dict(premise.missing_options))
        yield from map(_finish, premise.finishing)

    def _stage(self) -> ActionStep:
        argv = ("python3", "-I", "-S", "-c", program_text(), "stage")
        copy = Command(self._node, argv, 60.0, stdin=self._payload, note=f"save the files in {DIRECTORY}")
        return ActionStep(
            id=STAGE_STEP,
            title=f"copy the needed files of the backup to {self._node}",
            gate=() if self._payload else (_has_backup,),
            allow_cached_facts=True,
            act=(copy,),
            done=(self._staged,),
            timeout=10.0,
            revert=Revert.in_lane(self._discard()),
            on_resume=OnResume.REPEAT,
        )

    def _discard(self) -> ActionStep:
        return ActionStep(
            id="discard",
            title=f"delete the copy of the backup on {self._node}",
            gate=(),
            allow_cached_facts=True,
            act=(Command(self._node, ("rm", "-f", f"{DIRECTORY}/payload.json"), _SHORT_TIMEOUT),),
            done=(partial(self._staged, wanted=False),),
            timeout=_SHORT_TIMEOUT,
        )

    def _host_steps(self) -> Iterator[Step]:
        node, premise, gate = self._node, self._premise, (self._staged, self._absent)
        title = f"restore the {'SSH host keys and ' if premise.restores_host_keys else ''}host settings of {node}"
        note = "write resolv.conf, vzdump.conf, sysctl and iSCSI settings; save boot and driver settings for review"
        yield _stage_step(node, "files", title, note, self._has("files"), gate=gate, tests_login=True)
        if premise.network:
            yield from self._network_steps(gate)
        if premise.pools or premise.mounts:
            parts = [f"zpool import {pool}" for pool in premise.pools] + [f"mount {name}" for name in premise.mounts]
            title = f"attach the data disks of {node}: {listed((*premise.pools, *premise.mounts))}"
            yield _stage_step(node, "storage", title, "; ".join(parts), self._has("storage"), gate=gate)

    def _network_steps(self, gate: Sequence[Check]) -> Iterator[Step]:
        node, plan = self._node, self._premise.network
        assert plan is not None
        renamed = ", ".join(f"{old} is now {new}" for old, new in plan.nics.items() if old != new)
        title = f"apply the network configuration of {node}{f' ({renamed})' if renamed else ''}"
        note = f"write /etc/network/interfaces; ifreload -a; revert after {REVERT_SECONDS} s unless confirmed"
        applied = partial(has_addresses, node=node, addresses=plan.addresses)
        yield _stage_step(
            node,
            "network",
            title,
            note,
            self._has("network-trial", "network"),
            gate=gate,
            before=_probe(node, self._premise.old_addresses),
            settled=(_stage_has_not_failed(node, "network"), applied),
            tests_login=True,
            reverts_itself=True,
        )
        yield ActionStep(
            id=f"keep-network/{node}",
            title=f"confirm the network configuration of {node}",
            gate=(applied, partial(login_works, node=node)),
            allow_cached_facts=True,
            act=(Command(node, _stage_argv("keep_network"), 90.0, note="cancel the revert", may_refuse=True),),
            done=(self._has("network"),),
            timeout=_SHORT_TIMEOUT,
        )

    def _join(self) -> ActionStep:
        node, premise = self._node, self._premise
        responding = [peer for peer in premise.peers if peer not in self._off]
        gate: list[Check] = [self._staged, self._absent]
        gate.append(partial(is_no_member_left, peers=premise.peers, must_respond=responding))
        if premise.mode is Mode.JOIN:
            title = f"rejoin {node} to the cluster, with /etc/pve from {premise.source}"
            note = f"set config.db aside; copy corosync.conf and the authkey of {premise.source}; restart pve-cluster"
            gate.append(partial(is_source_unchanged, source=premise.source, fingerprint=premise.fingerprint))
        else:
            title = f"install /etc/pve from the backup on {node}, with all guests held"
            note = "set config.db aside; write the new config.db and /etc/corosync; restart pve-cluster"
        joined = self._has("joined")
        running = partial(is_running_with_cluster, node=node, source=premise.source, is_clustered=premise.is_clustered)
        succeeded = partial(
            _has_succeeded_or_was_completed, task=_stage_has_not_failed(node, "join"), result=(joined, running)
        )
        return _stage_step(
            node,
            "join",
            title,
            note,
            joined,
            gate=gate,
            before=_probe(node, premise.peer_addresses),
            settled=(succeeded, running),
            tests_login=True,
            expects=expected_findings.nodelist_change(node),
            gives_quorum=ReleasedStarts(prevents_all=premise.mode is Mode.REBUILD),
        )


def _has_succeeded_or_was_completed(cluster: Cluster, *, task: Check, result: tuple[Check, ...]) -> Verdict:
    """Check *task*, but ignore its failure once the operator has brought about the *result*."""
    verdict = task(cluster)
    return MET if verdict.final and first_unmet(result, cluster).met else verdict


def _finish(node: str) -> ActionStep:
    return _stage_step(
        node,
        "finish",
        f"publish the keys of {node} and start its services",
        "authorize its login keys cluster-wide; pvecm updatecerts; start pveproxy, HA and pvescheduler",
        partial(has_stage, node=node, stages=("finished",)),
        gate=(partial(is_pmxcfs_writable, node=node),),
        tests_login=True,
        expects=expected_findings.service_restarts(node),
    )


def record_steps(node: str, premise: RestorePremise) -> Iterator[Step]:
    """Yield the steps that update what the status reports and what is backed up. They precede every release."""
    if premise.unrecorded:
        reasons = dict.fromkeys(premise.unrecorded, "it had no configuration after the rebuild")
        title = f"record the missing configuration of {format_vmids(premise.unrecorded)}"
        yield owe_starts_step(node, reasons, id="unconfigured", title=title, by=HOLDER, event=WITHOUT_CONFIG)
    if premise.settled:
        yield forget_starts_step(node, premise.settled, id="unconfigured/settled")
    if premise.stopped_backups:
        yield hold.stand_ins_step(node, premise.stopped_backups)


def guest_lane(guest: PlacedGuest, premise: RestorePremise, accepted: Accepted, *, attempt: str) -> Lane:
    """Return the lane that releases a guest if its disks are verified, or if the operator has accepted the risk."""
    keep = [job for job in premise.kept_jobs if job.startswith(f"{guest.vmid}-")]
    is_accepted = guest.vmid in accepted.guests
    verified = partial(are_disks_verified, guest=guest, accepted_doubts=accepted.doubts)
    no_import = partial(no_import_pending, places=((guest.node, guest.vmid),))
    release = hold.release_step(
        guest.node,
        (guest.vmid,),
        id=f"release/{guest.vmid}",
        keep=keep,
        gate=(no_import, *(() if is_accepted else (verified,))),
        gate_timeout=_SHORT_TIMEOUT,
        allow_cached_facts=not is_accepted,
    )
    reasons = {guest.vmid: "it was held when its node booted"}
    owe = [
        owe_starts_step(guest.node, reasons, id=f"owed/{vmid}", by=HOLDER, event=event or attempt)
        for vmid, event in premise.starts
        if vmid == guest.vmid
    ]
    if is_accepted:
        return Lane((*owe, release), final=True)
    verify = DecisionStep(
        id=f"verify/{guest.vmid}",
        title=f"verify the disks of {guest.label}",
        gate=(partial(is_pmxcfs_writable, node=guest.node),),
        gate_timeout=_SHORT_TIMEOUT,
        skip_if=partial(_stays_held, guest=guest, verified=verified),
        skips=tuple(step.id for step in (*owe, release)),
    )
    return Lane((verify, *owe, release), final=True)
