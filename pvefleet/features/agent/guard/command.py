"""``node.record --guard``: one pass of the guard on its own node. Its script repeats that until nothing is held."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from pvefleet.cli.change import ChangeOptions, run_change, run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.runs import clean_run, resume_run
from pvefleet.core.errors import ExitCode, PvefleetError, Refused
from pvefleet.core.formatting import listed
from pvefleet.core.node import CommandResult
from pvefleet.engine import journal_copies
from pvefleet.facts.agent.guard import TAG, GuardAction
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.features.agent.guard.decision import READS, Choice, Decision, decisions, guests_with_stale_imports
from pvefleet.features.agent.guard.files import SCRIPT
from pvefleet.features.agent.record_command import failure_reason
from pvefleet.features.agent.report import AgentReport, AgentRow, AgentState
from pvefleet.features.failover.salvage import Salvage
from pvefleet.features.guests.steps.import_commands import end_imports_command
from pvefleet.features.guests.steps.pending_imports import imports_into
from pvefleet.features.ha.keep_in_place import guests_to_keep
from pvefleet.model.cluster import Cluster
from pvefleet.model.replicas.held import is_guard_snapshot
from pvefleet.model.replicas.target_only import pool_of
from pvefleet.model.replicas.unsalvaged import job_to
from pvefleet.model.replicas.volumes import replication_time_of

_OPTIONS = ChangeOptions(yes=True, unattended=True)
_SECONDS = 120.0


def guard_data(fleet: Fleet) -> AgentReport:
    """End the stale imports on the local node, and decide about the disks that its guard holds."""
    if not fleet.origin_node:
        raise Refused("--guard works only on a cluster node, where the agent runs it")
    guard = _Guard(fleet, fleet.origin_node)
    notes = [*guard.end_stale_imports(), *guard.decide()]
    row = AgentRow(guard.node, AgentState.DONE, "; ".join(notes) or "nothing can be decided yet")
    return AgentReport(fleet.cluster, "guard the unreplicated data", (row,))


class _Guard:
    def __init__(self, fleet: Fleet, node: str) -> None:
        self.fleet, self.node = fleet, node
        self.cluster: Cluster = self._poll()

    def _poll(self) -> Cluster:
        return self.fleet.facts(*READS, RUNS)

    def end_stale_imports(self) -> Iterator[str]:
        if not guests_with_stale_imports(self.cluster, self.node):
            return
        # A poll is not atomic: it can see the last import of a migration together with the guest's arrival.
        earlier, self.cluster = self.cluster, self._poll()
        for vmid in guests_with_stale_imports(self.cluster, self.node):
            before, after = (imports_into(poll, self.node, (vmid,)) or () for poll in (earlier, self.cluster))
            if set(before) & set(after):
                if self._run(self.node, *end_imports_command(self.node, (vmid,), ()).argv).text.strip():
                    self._script("log", GuardAction.IMPORT_ENDED, vmid, "its sender has failed")
                yield f"ended the import of guest {vmid}"

    def decide(self) -> Iterator[str]:
        if self.cluster.leases and self._finish_own_run():
            self.cluster = self._poll()
        to_keep = []
        for decision in decisions(self.cluster, self.node):
            if decision.choice is Choice.RELEASE:
                yield self._release(decision.vmid, decision.reason)
            elif decision.volumes and self._is_unchanged(decision):
                yield self._release(
                    decision.vmid, "the guest had written nothing since its last replication", GuardAction.UNCHANGED
                )
            elif decision.choice is Choice.BLOCK:
                yield self._block(decision)
            else:
                to_keep.append(decision)
        if to_keep:
            yield self._keep(to_keep)

    def _finish_own_run(self) -> bool:
        """Resume a salvage that a crash of this node has interrupted. Return whether there was one."""
        context = run_context_for(self.fleet)
        for run in journal_copies.read_runs(context).runs:
            is_salvage = run.header.procedure == Salvage.name and not run.closed
            if is_salvage and journal_copies.was_killed_locally(context.runs_dir, run.header.id):
                with suppress(PvefleetError):
                    if resume_run(self.fleet, run.header.id, _OPTIONS).exit_code is ExitCode.OK:
                        return True
                clean_run(self.fleet, run.header.id, _OPTIONS, ended=True)
                return True
        return False

    def _is_unchanged(self, decision: Decision) -> bool:
        """Check that the owner has all data. The guard's own snapshot hides that from the listings of the pools."""
        pool, owner = (
            pool_of(self.cluster, self.node),
            pool_of(self.cluster, self.cluster.reported_owner(decision.vmid)),
        )
        for name in (volume.dataset for volume in decision.volumes):
            known = {snapshot.guid for snapshot in owner.snapshots.get(name, ())} if owner else set()
            snapshots = pool.snapshots.get(name, ()) if pool else ()
            others = [snapshot for snapshot in snapshots if not is_guard_snapshot(snapshot)]
            if not others or others[-1].guid not in known or replication_time_of(others[-1].name) is None:
                return False
            if (
                self._run(self.node, "zfs", "get", "-Hpo", "value", f"written@{others[-1].name}", name).text.strip()
                != "0"
            ):
                return False
        return True

    def _release(self, vmid: int, reason: str, action: GuardAction = GuardAction.RELEASED) -> str:
        owner = self.cluster.reported_owner(vmid)
        pool = pool_of(self.cluster, owner) if owner and owner != self.node else None
        guard = self.cluster.node(owner).guard.or_none if pool else None
        # A replication before the release has copied the snapshot. On the guest's new node, it would grow forever.
        for name in pool.guest_disks.get(vmid, ()) if pool and guard and vmid not in guard.holds else ():
            for snapshot in pool.snapshots.get(name, ()) if pool else ():
                if snapshot.name.startswith(TAG):
                    self._run(owner, "zfs", "destroy", f"{name}@{snapshot.name}")
        self._script("release", vmid, action, reason)
        job = job_to(self.cluster.replication, vmid, self.node)
        if pool and job and not job.disabled:
            # After a failed run, the scheduler would wait for up to 30 minutes.
            self._run(owner, "pvesr", "schedule-now", job.id)
        return f"released guest {vmid}: {reason}"

    def _block(self, decision: Decision) -> str:
        self._script("block", decision.vmid, decision.reason)
        # HA would retry its failback without end, and each attempt restarts a container.
        for guest in () if self.cluster.leases else guests_to_keep(self.cluster):
            if (guest.vmid, guest.data_node) == (decision.vmid, self.node) and not guest.is_ignored:
                self._script("suspend", guest.vmid, guest.sid)
        return f"still holding guest {decision.vmid}: {decision.reason}"

    def _keep(self, chosen: Sequence[Decision]) -> str:
        vmids = [decision.vmid for decision in chosen]
        try:
            run_change(self.fleet, Salvage(self.node, ",".join(map(str, vmids))), _OPTIONS)
        except Refused as refusal:
            reason = f"guest.salvage was refused: {' '.join(refusal.message.split())}"
            return "; ".join(self._block(Decision(vmid, Choice.BLOCK, reason)) for vmid in vmids)
        self.cluster = self._poll()
        for decision in decisions(self.cluster, self.node):
            if decision.choice is Choice.RELEASE:
                self._release(decision.vmid, decision.reason)
        return f"salvaged the disks of guest {listed(vmids)}"

    def _script(self, *arguments: object) -> None:
        self._run(self.node, "/bin/sh", SCRIPT, *map(str, arguments))

    def _run(self, name: str, *argv: str) -> CommandResult:
        result = next(node for node in self.fleet.nodes if node.name == name).run(argv, timeout=_SECONDS)
        if result.exit:
            raise Refused(f"the guard cannot continue on {name}: {failure_reason(result)}")
        return result
