"""An operator who recovers as docs/failover.md and docs/runs.md say, and who never accepts the destruction of data."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from lab.scenes import shell
from pvefleet.engine.reports.runs import CLOSED
from tests.campaign import ledger
from tests.campaign.cluster import Cluster, log
from tests.campaign.history import HOME, Guest
from tests.campaign.ledger import Failover
from tests.support.waiting import poll_until, wait_for_script
from tests.system.conftest import Operator

REFUSED = 3
IMPORT_INTO_LIVE_VOLUME = "GST-E-0048"
MAYBE_EARLIER_GUEST = "FOV-W-0031"
NO_CRM_MASTER = "HAV-E-0001"
UNRELATED_REPLICA = "JOB-E-0004"
_COMMAND_TIMEOUT = 400
_RETRY_SECONDS = 30
"""A refusal can be temporary, for example while a task of the interrupted activity is ending."""


def selector(guests: Sequence[Guest]) -> str:
    return ",".join(str(guest.vmid) for guest in guests)


class Recovery:
    def __init__(self, cluster: Cluster, guests: Sequence[Guest]) -> None:
        self.cluster, self.lab, self.guests = cluster, cluster.lab, guests
        self.operator = Operator(cluster.lab.hosts_toml)
        self.has_interrupted_run = False
        self.failovers: list[Failover] = []
        self.planned_targets: dict[int, str] = {}
        """The node that the latest failover plan has chosen for each guest."""
        self.has_unplanned_moves = any(guest.ha for guest in guests)
        """Whether HA or a colleague moves guests. Neither disables the jobs to a failed node."""
        self._stated_losses: dict[int, float] = {}

    def attempt(self, *argv: str) -> tuple[int, dict[str, Any]]:
        """Run a command once, and return its exit code and its report."""
        ran = self.operator.fab(*argv, "--json", seconds=_COMMAND_TIMEOUT)
        document = ran.out if ran.out.startswith("{\n") else ran.out.rstrip().rpartition("\n")[2]
        report = json.loads(document) if document and '"ErrorReport"' not in document else {"message": ran.err}
        log(f"pvefleet {' '.join(argv)}: exit {ran.exit} {_problems(report) if ran.exit else ''}")
        return ran.exit, report

    def require(self, *argv: str) -> dict[str, Any]:
        """Run a command that must succeed."""
        code, report = poll_until(
            lambda: self.attempt(*argv), lambda ran: ran[0] != REFUSED, _RETRY_SECONDS, min_pause=2
        )
        assert code == 0, f"{' '.join(argv)}: {_problems(report)}"
        return report

    def guests_on(self, node: str, *, ha: bool) -> list[Guest]:
        return [guest for guest in self.guests if guest.ha == ha and self.cluster.owner(guest) == node]

    def wait_for_ha(self, failed: str) -> None:
        self.cluster.on_any_node("corosync-quorumtool -s | grep -q 'Total votes: *2'")
        is_blocked = f"ha-manager status | grep '^master.*old timestamp' | grep -v {failed}"
        for guest in self.guests:
            if guest.ha:
                started = f"ha-manager status | grep -F '{guest.sid} (' | grep -v {failed} | grep -F 'started)'"
                if "old timestamp" in self.cluster.on_any_node(f"{started} || {is_blocked}", 240):
                    self._unblock_ha()
                    self.cluster.on_any_node(started, 240)

    def _unblock_ha(self) -> None:
        """Follow the advice for a CRM that cannot recover a guest, because the guest's migration had just ended."""
        report = poll_until(lambda: self.attempt("ha.status")[1], lambda report: NO_CRM_MASTER in str(report), 60)
        # There is no finding if the CRM was only slow.
        findings = [finding for finding in report["findings"] if finding["code"] == NO_CRM_MASTER]
        self.release_lease()
        for step in (step for finding in findings for step in finding["advice"]):
            if step["condition"]:
                self.cluster.on_any_node("ha-manager status | grep '^master.*active'")
            if step["kind"] == "native":
                log(f"{step['node']}# {step['command']}")
                shell(self.lab, step["node"], step["command"])
            elif " guest.unlock " in step["command"]:
                self.require(*step["command"].split()[1:], "--yes")

    def follow_status(self) -> None:
        """Paste the printed fix for each import that threatens a live volume."""
        for finding in self.attempt("cluster.status")[1]["findings"]:
            if finding["code"] == IMPORT_INTO_LIVE_VOLUME:
                self._paste_fix(finding)

    def _paste_fix(self, finding: dict[str, Any]) -> None:
        node = re.search(r"pve\d+", finding["fix"])[0]
        for command in finding["commands"]:
            log(f"{node}# {command}")
            self.lab.exec(node, ["bash", "-c", command])

    def open_runs(self) -> list[str]:
        if not self.has_interrupted_run:
            return []
        return [run["id"] for run in self.operator.runs() if run["state"] not in CLOSED]

    def release_lease(self) -> None:
        for run in self.open_runs():
            self.require("run.clean", "--run", run, "--yes")

    def finish_runs(self, closing: str = "run.resume") -> None:
        """Resume, undo or abort each open run, and abort it if that fails. No confirmation text is typed again."""
        for run in self.open_runs():
            if self.attempt(closing, "--run", run, "--yes")[0] and run in self.open_runs():
                self.require("run.clean", "--run", run, "--yes")

    def plan_failover(self, failed: str) -> tuple[str, ...]:
        """Note the losses that the plan states, and return the command that runs the plan."""
        command = ("guest.failover", failed)
        for finding in self.attempt(*command, "--plan")[1].get("findings", ()):
            if finding["code"] == MAYBE_EARLIER_GUEST:
                # The jobs run only once, and an interrupted task changes the configuration afterwards.
                command += ("--accept", f"{MAYBE_EARLIER_GUEST}:{finding['subject']}=no VMID has been reused")
        plan = self.require(*command, "--plan")
        self._stated_losses |= {row["guest"]: row["lost_at_most"] for row in plan["guests"] if row["target"]}
        self.planned_targets |= {row["guest"]: row["target"] for row in plan["guests"]}
        return *command, "--confirm", plan["confirmation"]

    def note_manual_change(self, guest: Guest) -> None:
        """Note that a colleague may have moved the guest. A plan's loss applies only to the replica that it chose."""
        self.has_unplanned_moves = True
        if self.cluster.owner(guest) != self.planned_targets.get(guest.vmid):
            self._stated_losses.pop(guest.vmid, None)

    def require_refusal(self, code: str, *argv: str) -> None:
        """Run a command that must be refused with the finding *code*."""
        exit_code, report = self.attempt(*argv)
        assert (exit_code, code in json.dumps(report)) == (REFUSED, True), f"{' '.join(argv)}: {_problems(report)}"

    def fail_over(self, failed: str) -> None:
        """Fail over the node's guests. A guest without a complete replica waits for the repair."""
        if any(map(self.cluster.has_replica, self.guests_on(failed, ha=False))):
            self.require(*self.plan_failover(failed))
        self.start_guests()
        for guest in self.guests:
            if guest.vmid in self._stated_losses:
                stated, records = self._stated_losses.pop(guest.vmid), self.cluster.live_records(guest)
                self.failovers.append(Failover(guest.vmid, self.cluster.failed_at[failed], stated, records))

    def start_guests(self) -> None:
        """Unlock and start the guests that an interrupted task has left locked or stopped."""
        available = [guest for guest in self.guests if self.cluster.has_replica(guest)]
        for guest in available:
            self.cluster.wait_for_tasks(guest)
            node = self.cluster.owner(guest)
            if "\nlock:" in shell(self.lab, node, f"echo; {guest.program} config {guest.vmid}"):
                self.require("guest.unlock", str(guest.vmid), "--yes")
            if "running" not in shell(self.lab, node, f"{guest.program} status {guest.vmid}"):
                self.require("guest.start", str(guest.vmid), "--yes")
        self.cluster.wait_for_writes(available)

    def bring_back(self, failed: str) -> None:
        """Keep the jobs of HA guests from overwriting the node's data, and power the node on."""
        for guest in (guest for guest in self.guests if guest.ha):
            jobs = shell(self.lab, self.cluster.owner(guest), "pvesr status")
            for job in re.findall(rf"^({guest.vmid}-\d+) +Yes +local/{failed} ", jobs, re.MULTILINE):
                self.require("replication.disable", job, "--yes")
        for node in self.cluster.running:
            wait_for_script(self.lab, node, f"! pvesr status | grep 'local/{failed} .*SYNCING'", 180)
        if self.has_unplanned_moves:
            # An interrupted failback can leave a job enabled that has not run yet.
            self._run_advised("replication.disable", self.attempt("node.power", failed, "on", "--plan")[1]["findings"])
            self.require("node.power", failed, "on", "--confirm", failed)
        else:
            self.lab.start(failed)
        self.lab.settle(seconds=300)
        self.cluster.slow_down(0)

    def fail_back(self, *, only_ha: bool = False) -> None:
        """Move the guests home."""
        away = [guest for guest in self.guests if self.cluster.owner(guest) != HOME]
        if plain := [guest for guest in away if not guest.ha and not only_ha]:
            self.require("guest.failback", HOME, "--guests", selector(plain), "--yes")
        if managed := [guest for guest in away if guest.ha]:
            self.require("guest.migrate", selector(managed), HOME, "--yes")
        self.cluster.wait_for_writes(self.guests)

    def replicate(self) -> None:
        for job in (job for guest in self.guests for job in guest.jobs):
            if re.search(rf"^{job} +No", shell(self.lab, HOME, "pvesr status"), re.MULTILINE):
                self._set_aside_as_advised("replication.enable", job)
                self.require("replication.enable", job, "--yes")
            if self.lab.exec(HOME, ["pvesr", "run", "--id", job])[0]:
                self._set_aside_as_advised("replication.run", job)
                wait_for_script(self.lab, HOME, f"pvesr run --id {job}", 60)
            log(f"job {job} has run")

    def _set_aside_as_advised(self, *argv: str) -> None:
        """Salvage or rename a replica if the plan of a command asks for that.

        A second replica may have had a newer disk, and an interrupted first replication leaves an unrelated volume.
        """
        findings = self.attempt(*argv, "--plan")[1]["findings"]
        for finding in findings:
            if finding["code"] == UNRELATED_REPLICA:
                self._paste_fix(finding)
        self._run_advised("guest.salvage", findings)

    def _run_advised(self, task: str, findings: Sequence[dict[str, Any]]) -> None:
        """Run each command of *task* that the fixes of *findings* contain."""
        for command in (command for finding in findings for command in finding["commands"]):
            if f" {task} " in command:
                self.require(*command.split()[1:], "--yes")

    def violations(self, excused: Collection[ledger.Record] = ()) -> Iterator[str]:
        """Yield the broken promises. The *excused* records may have been destroyed."""
        acknowledged = self.cluster.writes()
        kept = self.cluster.salvaged_records().union(excused, *map(self.cluster.live_records, self.guests))
        log(f"{len(acknowledged)} records acknowledged, {len(excused)} of them excused")
        yield from ledger.double_runs(self.cluster.writes(acknowledged_only=False))
        for failover in self.failovers:
            yield from ledger.understated_losses(acknowledged, failover)
        yield from ledger.destroyed_records(acknowledged, kept)


def _problems(report: dict[str, Any]) -> str:
    """Return the parts of a report that explain why its command failed."""
    findings = [
        f"\n    {finding['code']}:{finding['subject']} {finding['message']} => {finding['fix']}"
        for finding in report.get("findings", ())
        if "-I-" not in finding["code"]
    ]
    reasons = [report.get(key) for key in ("message", "hint", "why", "refusals", "next_command")]
    reasons += [row.get("why") for key in ("guests", "steps") for row in report.get(key, ()) if isinstance(row, dict)]
    return "; ".join(str(reason) for reason in reasons if reason) + "".join(findings)
