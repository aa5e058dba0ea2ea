"""Play one history on a lab: the activity, the kill, the recovery, and the verdict."""

from __future__ import annotations

import time
from contextlib import suppress
from subprocess import TimeoutExpired

from lab.scenes import shell
from tests.campaign import ledger
from tests.campaign.cluster import RECEIVERS, Cluster, log
from tests.campaign.history import HOME, PARTNER, THIRD, TOOL, History
from tests.campaign.recovery import Recovery, selector
from tests.support.fab_process import FabProcess
from tests.support.waiting import wait_for_script

_STREAM_SECONDS = 3.0
_KILL_WINDOWS = {"migration": 12.0, "failback": 16.0, "snapshot": 4.0}
"""The seconds after its first step in which an activity with long native tasks is interrupted."""


class Play:
    def __init__(self, history: History, cluster: Cluster) -> None:
        self.history, self.cluster, self.lab = history, cluster, cluster.lab
        self.recovery = Recovery(cluster, history.guests)
        self.destroyed_by_ha: set[ledger.Record] = set()
        """The records that Proxmox VE destroyed after an HA recovery, before the operator ran pvefleet."""

    def run(self) -> None:
        history, recovery = self.history, self.recovery
        log(str(history))
        postponed = history.subject.jobs[-1] if history.activity == "first replication" else ""
        self.cluster.create(history.guests, postponed_job=postponed)
        self.cluster.wait_for_writes(history.guests)
        if history.activity == "migration":
            self._interrupt("guest.migrate", selector(history.guests), PARTNER, "--yes")
        elif history.activity == "snapshot":
            self._interrupt("snapshot.create", selector(history.guests), "manual", "--yes")
        else:
            self._interrupt_replication(history.victim if history.activity == "replication" else HOME, postponed)
        self._recover(interrupt=history.activity)
        if history.activity == "failback":
            if history.victim == PARTNER:
                # HA could otherwise recover a guest on HOME without its disks, where only the lab would start it.
                recovery.fail_back(only_ha=True)
            self._interrupt("guest.failback", HOME, "--yes")
            self._recover()
        recovery.fail_back()
        self.cluster.expire_dead_connections()
        recovery.replicate()

    def _interrupt_replication(self, victim: str, new_job: str) -> None:
        """Cut the victim's power while one of the subject's disks is being received."""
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
        self.cluster.cut_power(victim)
        self.cluster.slow_down(0)

    def _interrupt(self, *argv: str) -> None:
        """Run a change, and kill the history's victim in the middle of it."""
        history = self.history
        window = _KILL_WINDOWS.get(history.activity, 0.0)
        self.cluster.slow_down(_STREAM_SECONDS if window else 0)
        log(f"pvefleet {' '.join(argv)}, to be interrupted")
        change = FabProcess(self.lab.hosts_toml, self.lab.hosts_toml.with_name("operator"), *argv)
        try:
            for event in change.events():
                assert event["kind"] == "RunEvent", event
                # The last step of a failover only checks the result.
                acting_steps = event["count"] - (history.activity == "failover")
                if event["phase"] == "intent" and (window or event["number"] >= history.progress * acting_steps):
                    break
            time.sleep(history.progress * (window or 0.3))
            log(f"killing {history.victim} after the start of step {event['step']}")
            if history.victim != TOOL:
                self.cluster.cut_power(history.victim)
                # The operator does not wait for the timeout of a step whose node has failed.
                with suppress(TimeoutExpired):
                    change.process.wait(4)
        finally:
            change.kill()
        self.recovery.has_interrupted_run = True
        self.cluster.slow_down(0)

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
                self._interrupt_and_resume(*recovery.plan_failover(failed))
            recovery.fail_over(failed)
            if self.history.expiry != "at the end":
                self.cluster.expire_dead_connections()
            recovery.bring_back(failed)
            recovery.finish_runs()
            if interrupt == "salvage":
                self._interrupt_and_resume("guest.salvage", failed, "--yes")
            recovery.require("guest.salvage", failed, "--yes")
        recovery.finish_runs()
        recovery.start_guests()

    def _interrupt_and_resume(self, *argv: str) -> None:
        """Interrupt a step of the recovery. A node that fails now comes back at once, as after a reset."""
        nodes = list(self.cluster.running)
        self._interrupt(*argv)
        if self.history.victim != TOOL:
            self.lab.start(self.history.victim)
            self.lab.wait_quorate(nodes, seconds=300)
            for node in nodes:
                wait_for_script(self.lab, node, "systemctl -q is-active ssh && test -w /etc/pve/local/")
        self.recovery.finish_runs()

    def _expire_unattended(self, failed: str) -> None:
        """Let dead connections expire under the guests that HA has recovered, and note what that destroys."""
        guests = [guest for guest in self.history.guests if guest.ha]
        self.cluster.wait_for_writes(guests)
        self.cluster.expire_dead_connections()
        written = {record for record in self.cluster.writes() if record.time > self.cluster.failed_at[failed]}
        for guest in guests:
            own = {record for record in written if record.vmid == guest.vmid}
            self.destroyed_by_ha |= own - self.cluster.live_records(guest)
