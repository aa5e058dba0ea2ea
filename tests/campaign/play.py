"""Play one history on a lab: the activity, the fault, the manual action, the recovery, and the verdict."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import suppress
from subprocess import TimeoutExpired
from typing import Any

from lab.scenes import shell
from tests.campaign import ledger
from tests.campaign.cluster import RECEIVERS, Cluster, log
from tests.campaign.colleague import Colleague, Route
from tests.campaign.history import HOME, PARTNER, SNAPSHOT, THIRD, TOOL, History, ManualAction, Partition
from tests.campaign.recovery import Recovery, selector
from tests.support.fab_process import FabProcess
from tests.support.waiting import wait_for_script, wait_until

_STREAM_SECONDS = 3.0
_KILL_WINDOWS = {"migration": 12.0, "failback": 16.0, "snapshot": 4.0}
"""The seconds after its first step in which an activity with long native tasks is interrupted."""
STILL_RUNNING = "FOV-E-0001"
SPLIT_BRAIN = "QUO-E-0006"


class Play:
    def __init__(self, history: History, cluster: Cluster) -> None:
        self.history, self.cluster, self.lab = history, cluster, cluster.lab
        self.recovery = Recovery(cluster, history.guests)
        self.destroyed_by_ha: set[ledger.Record] = set()
        """The records that Proxmox VE destroyed after an HA recovery, before the operator ran pvefleet."""
        self.rolled_back: set[ledger.Record] = set()
        """The records whose loss the operator has confirmed for a rollback."""
        self.colleague = Colleague(cluster, history.subject)
        self._route = Route(HOME, PARTNER)
        self._manual_action = history.manual_action

    def run(self) -> None:
        history, recovery = self.history, self.recovery
        log(str(history))
        postponed = history.subject.jobs[-1] if history.activity == "first replication" else ""
        self.cluster.create(history.guests, postponed_job=postponed)
        self.cluster.wait_for_writes(history.guests)
        if history.activity == "migration":
            self._interrupt("guest.migrate", selector(history.guests), PARTNER, "--yes")
        elif history.activity == "snapshot":
            self._interrupt("snapshot.create", selector(history.guests), SNAPSHOT, "--yes")
        elif history.activity == "rollback":
            self._interrupt_rollback()
        else:
            self._interrupt_replication(history.victim if history.activity == "replication" else HOME, postponed)
        self._recover(interrupt=history.activity)
        if history.activity == "failback":
            if history.victim == PARTNER:
                # HA could otherwise recover a guest on HOME without its disks, where only the lab would start it.
                recovery.fail_back(only_ha=True)
            self._route = Route(self.cluster.owner(history.subject), HOME)
            self._interrupt("guest.failback", HOME, "--yes")
            self._recover()
        recovery.fail_back()
        self.cluster.expire_dead_connections()
        recovery.replicate()

    def violations(self) -> Iterator[str]:
        """Yield the broken promises."""
        log(f"{len(self.destroyed_by_ha)} records were destroyed before pvefleet was run")
        yield from self.recovery.violations(self.destroyed_by_ha | self.rolled_back | self.colleague.destroyed)
        yield from self.colleague.violations()

    def _interrupt_rollback(self) -> None:
        """Kill pvefleet while the subject's rollback hangs."""
        guest, vmid, started = self.history.subject, str(self.history.subject.vmid), time.time()
        shell(self.lab, HOME, f"{guest.program} snapshot {vmid} {SNAPSHOT}")
        self.cluster.wait_for_writes([guest])
        self.cluster.slow_down(3600, ("qmrollback", "vzrollback"))
        change = self._start("snapshot.rollback", vmid, SNAPSHOT, "--start", "--confirm", f"{vmid} {SNAPSHOT}")
        try:
            change.until_waiting("rollback/")
            wait_for_script(self.lab, HOME, f"{guest.program} config {vmid} | grep 'lock: rollback'")
            wait_for_script(self.lab, HOME, f"{guest.program} status {vmid} | grep stopped")
        finally:
            change.kill()
        self.cluster.slow_down(0)
        # A record has its time before it is written, so the snapshot may lack a slightly older record.
        self.rolled_back = {
            record for record in self.cluster.writes() if record.vmid == guest.vmid and record.time > started - 1
        }

    def _interrupt_replication(self, victim: str, new_job: str) -> None:
        """Make the victim fail while one of the subject's disks is being received."""
        guest, progress = self.history.subject, self.history.progress
        self.cluster.slow_down(_STREAM_SECONDS)
        if new_job:
            target = THIRD
            shell(self.lab, HOME, f"pvesr create-local-job {new_job} {target} --schedule yearly")
        else:
            number = 0 if victim == PARTNER else self.history.seed % len(guest.jobs)
            target = guest.replicas[number]
            shell(self.lab, HOME, f"systemd-run pvesr run --id {guest.jobs[number]}")
        volume = f"{guest.vmid}-disk-{min(int(progress * guest.disks), guest.disks - 1)}"
        wait_for_script(self.lab, target, f'timeout 50 sh -c "until {RECEIVERS} | grep {volume}; do sleep .2; done"')
        time.sleep(progress)
        if self.history.activity == "replication" and self.history.partition:
            self.cluster.isolate(victim)
            self._end_partition()
        else:
            self.cluster.cut_power(victim)
        self.cluster.slow_down(0)

    def _start(self, *argv: str) -> FabProcess:
        log(f"pvefleet {' '.join(argv)}, to be interrupted")
        self.recovery.has_interrupted_run = True
        return FabProcess(self.lab.hosts_toml, self.lab.hosts_toml.with_name("operator"), *argv)

    def _interrupt(self, *argv: str) -> None:
        """Run a change, and kill or isolate the history's victim in the middle of it."""
        history = self.history
        window = _KILL_WINDOWS.get(history.activity, 0.0)
        self.cluster.slow_down(_STREAM_SECONDS if window else 0)
        change = self._start(*argv)
        try:
            self._wait_for_fault_time(change, window)
            if history.victim != TOOL:
                (self.cluster.isolate if history.partition else self.cluster.cut_power)(history.victim)
                # The operator does not wait for the timeout of a step whose node has failed.
                with suppress(TimeoutExpired):
                    change.process.wait(4)
        finally:
            change.kill()
        self.cluster.slow_down(0)
        if history.partition:
            self._end_partition()

    def _wait_for_fault_time(self, change: FabProcess, window: float) -> None:
        """Return when the change has made the history's progress."""
        history, vmid = self.history, self.history.subject.vmid
        # A manual action or a partition is pointless after the run has ended.
        must_stay_open = bool(history.manual_action or history.partition)
        is_late = must_stay_open and window and history.victim == TOOL and history.progress > 0.5
        is_late = is_late and history.manual_action is not ManualAction.FINISH_MOVE
        # A failback may have only the subject to move, and then ends with that step.
        late_phase = "intent" if history.activity == "failback" else "done"
        event: dict[str, Any] = {}
        for event in change.events():
            assert event["kind"] == "RunEvent", event
            # The last step of a failover only checks the result.
            acting_steps = event["count"] - (history.activity == "failover")
            if is_late:
                if event["phase"] == late_phase and event["step"] in (f"move/{vmid}", f"create/{vmid}"):
                    break
            elif event["phase"] == "intent" and (window or event["number"] >= history.progress * acting_steps):
                break
        assert event, f"the change has not started: {change.end()}"
        if event["phase"] == "done":
            self._wait_until_journaled(event)
        else:
            longest = min(window, _STREAM_SECONDS) if must_stay_open else window
            time.sleep(history.progress * (longest or 0.3))
        log(f"{history.victim} fails after step {event['step']} has reached the phase {event['phase']}")

    def _wait_until_journaled(self, event: dict[str, Any]) -> None:
        """Wait for the journal entry of a step's outcome, which is written shortly after its event."""
        journal = self.lab.hosts_toml.with_name("operator") / "runs" / event["run"] / "journal"
        values = (json.dumps(event["step"]), json.dumps(event["phase"]))
        wait_until(lambda: any(all(value in line for value in values) for line in journal.read_text().splitlines()))

    def _end_partition(self) -> None:
        """Try the changes that the partition makes unsafe, and then end it."""
        history, recovery, victim = self.history, self.recovery, self.history.victim
        if history.partition is Partition.FORCED_QUORUM:
            self.cluster.force_quorum(victim)
            for run in recovery.open_runs():
                recovery.require_refusal(SPLIT_BRAIN, history.closing, "--run", run, "--yes")
        elif history.partition is Partition.POWER_OFF:
            recovery.require_refusal(STILL_RUNNING, "guest.failover", victim, "--plan")
            recovery.require("node.power", victim, "off", "--confirm", victim)
            self.cluster.note_power_loss(victim)
        self.lab.join()
        self.cluster.wait_until_formed()

    def _finish_runs(self) -> None:
        """Close the interrupted run. The history's manual action comes first."""
        if self._manual_action and self.recovery.has_interrupted_run:
            log(f"open runs: {self.recovery.open_runs()}")
            self.colleague.act(self._manual_action, self._route)
            self._manual_action = None
            self.recovery.note_manual_change(self.history.subject)
            self.recovery.follow_status()
        self.recovery.finish_runs(self.history.closing)

    def _recover(self, interrupt: str = "") -> None:
        """Bring all guests and nodes back, and save the unreplicated data. *interrupt* names a step that crashes."""
        recovery = self.recovery
        for failed in set(self.lab.names) - set(self.cluster.running):
            recovery.wait_for_ha(failed)
            if self.history.expiry == "before the operator":
                self._expire_unattended(failed)
            if self.history.has_ha:
                recovery.follow_status()
            recovery.release_lease()
            if interrupt == "failover":
                failover = recovery.plan_failover(failed)
                self._route = Route(failed, recovery.planned_targets.get(self.history.subject.vmid, ""))
                self._interrupt_and_close(*failover)
            recovery.fail_over(failed)
            if self.history.expiry != "at the end":
                self.cluster.expire_dead_connections()
            recovery.bring_back(failed)
            recovery.finish_runs()
            if interrupt == "salvage":
                self._route = Route(failed, self.cluster.owner(self.history.subject))
                self._interrupt_and_close("guest.salvage", failed, "--yes")
            recovery.require("guest.salvage", failed, "--yes")
        self._finish_runs()
        recovery.start_guests()

    def _interrupt_and_close(self, *argv: str) -> None:
        """Interrupt a step of the recovery. A node that loses power now comes back at once, as after a reset."""
        self._interrupt(*argv)
        if self.history.victim != TOOL and not self.history.partition:
            self.lab.start(self.history.victim)
            self.cluster.wait_until_formed()
        self._finish_runs()

    def _expire_unattended(self, failed: str) -> None:
        """Let dead connections expire under the guests that HA has recovered, and note what that destroys."""
        guests = [guest for guest in self.history.guests if guest.ha]
        self.cluster.wait_for_writes(guests)
        self.cluster.expire_dead_connections()
        written = {record for record in self.cluster.writes() if record.time > self.cluster.failed_at[failed]}
        for guest in guests:
            own = {record for record in written if record.vmid == guest.vmid}
            self.destroyed_by_ha |= own - self.cluster.live_records(guest)
