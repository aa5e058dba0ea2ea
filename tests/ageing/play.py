"""Play a history on a site. The operator types the manual's commands, and then only the last line of each screen."""

from __future__ import annotations

import itertools
import re
import shlex
from collections.abc import Iterable, Sequence

from pvefleet.core.errors import ExitCode
from pvefleet.core.program import PROGRAM
from tests.advice.follower import DeadEnd, Loop
from tests.ageing import oracle
from tests.ageing.history import STANDBY, Action, Change, Guest, History, Kind
from tests.ageing.site import OFFSITE, Site
from tests.journeys.operator import Operator

_MAX_COMMANDS = 40
_OFF = "--off {}=unplugged"


class Play:
    """One history on one site.

    Attributes:
        violations: the broken promises. Each begins with its category and a colon.
        log: the changes and all screens.
    """

    def __init__(self, history: History, site: Site, *, settle_seconds: float, timeout: float) -> None:
        self.history, self.site, self.ledger = history, site, oracle.Ledger()
        self.operator = Operator(
            self, has_terminal=False, settle_seconds=settle_seconds, timeout=timeout, max_commands=_MAX_COMMANDS
        )
        self.violations: list[str] = []
        self.log: list[str] = [repr(history)]
        self.owners: dict[int, str] = {}
        self.clusters = ["-H @prod", "-H @dr"] if history.kind is Kind.TAKEOVER else [""]
        self._numbers = itertools.count(1)

    def run(self) -> list[str]:
        """Play the history, and return the violations."""
        self._apply(Change(Action.CREATE, guest.vmid, guest=guest) for guest in self.history.guests)
        try:
            getattr(self, f"_{self.history.kind}")()
        except DeadEnd as error:
            self.violations.append(f"dead end: {str(error).splitlines()[0]}")
        return self.violations

    # The kinds

    def _rebuild(self) -> None:
        """docs/rebuild-cluster.md"""
        history, backup = self.history, self.site.back_up_configuration()
        self._apply(history.before)
        self._lose(history.nodes, history.lost_disks)
        late = [history.node] if history.is_late else []
        self._restore_nodes([node for node in history.nodes if node not in late], backup, *map(_OFF.format, late))
        if late:
            self._follow_status_without(*late)
            self._restore_nodes(late, backup)
        self._finish()

    def _node_restore(self) -> None:
        """docs/restore-host.md"""
        history, backup = self.history, self.site.back_up_configuration()
        self._apply(history.before)
        self._lose([history.node], history.lost_disks)
        self._apply(history.after)
        self._restore_nodes([history.node], backup)
        self._finish()

    def _rejoin(self) -> None:
        """docs/cluster.md, "Rejoin a reinstalled member"."""
        history, node = self.history, self.history.node
        self._apply(history.before)
        self._lose([node], history.lost_disks)
        self._apply(history.after)
        self.site.reinstall(node, keeps_disks=not history.lost_disks)
        self._type(f"cluster.join {node} --yes", risks=["PFL-W-0012"])
        self._finish()

    def _shutdown(self) -> None:
        """docs/power.md"""
        late = self._shut_down_and_power_on("")
        self._type("cluster.start --wait 1 --yes", risks=["SIT-W-0001"] if late else [])
        if late:
            self._follow_status_without(*late)
            self._power_on(*late)
        self._finish()

    def _auto_start(self) -> None:
        """docs/power.md, "Start automatically"."""
        self.site.install_agents()
        self._power_on(*self._shut_down_and_power_on("--auto-start"))
        self.site.run_agents()
        self._finish()

    def _old_server(self) -> None:
        """A node is given up and removed. Later it boots beside the guests that have replaced its own, and is reset."""
        history, node = self.history, self.history.node
        self._apply(history.before)
        self._lose([node], [node])
        off, target = _OFF.format(node), next(name for name in history.nodes if name != node)
        if vmids := [vmid for vmid, owner in self.owners.items() if owner == node]:
            self._type(f"guest.restore {_joined(vmids)} --to {target} {off}")
        self._type(f"cluster.remove {node} --dead {off}")
        self._apply(history.after)
        self._power_on(node)
        self._type(f"cluster.reset {node} --confirm 'reset {node}'", risks=["SEP-W-0005"])
        self.site.power_off(node)
        self._power_on(node)
        self.site.power_off(node)
        self.site.unlist(node)
        self._finish()

    def _repair_db(self) -> None:
        """docs/restore-host.md, "Repair the pmxcfs database", on a standalone host."""
        node, backup = self.history.node, self.site.back_up_configuration()
        self._apply(self.history.before)
        self._note_failure([node])
        self.ledger.never_stopped = {vmid for vmid, _ in self.site.processes()}
        self.ledger.should_run |= self.ledger.never_stopped
        self.site.damage_database(node)
        risks = ["CDB-W-0009", "CDB-W-0010", "CDB-W-0011"]
        self._type(f"node.repair-db {node} --backup {backup} --confirm 'repair {node}'", risks=risks)
        self._finish()

    def _takeover(self) -> None:
        """docs/second-site.md"""
        history, ledger, off = self.history, self.ledger, _OFF.format("@prod")
        self._apply(history.before)
        was_running = {vmid for vmid, _ in self.site.processes()}
        if history.is_orderly:
            self._type("-H @prod cluster.shutdown --confirm prod", follows=False)
        else:
            self._note_failure(history.nodes)
        self.site.power_off(*history.nodes)
        ledger.protected = ledger.newest_stamps
        self._type(f"-H @dr guest.restore @all --from prod {off}")
        restored = {instance.vmid: instance for instance in self.site.observe().instances}
        if stopped := [vmid for vmid in sorted(was_running & restored.keys()) if not restored[vmid].runs]:
            self._type(f"-H @dr guest.start {_joined(stopped)} {off}")
        taken_over = [vmid for vmid, _ in self.site.processes()]
        for vmid in taken_over:
            self.owners[vmid] = STANDBY
            if vmid in ledger.guests:
                self._write(vmid)
        self._apply(change for change in history.after if change.vmid in taken_over)
        # The manual says that pvefleet cannot keep the old site from starting its guests.
        self.site.power_on(*history.nodes)
        self._follow_status()
        self._judge("after the power has returned")
        if returning := [vmid for vmid in taken_over if vmid in ledger.guests]:
            self._return(returning)
        for vmid in restored:
            self.site.destroy(vmid, STANDBY)
        self._finish()

    def _return(self, vmids: Sequence[int]) -> None:
        guests = _joined(vmids)
        self._type(f"-H @prod guest.shutdown {guests} --hold-for dr --yes", follows=False)
        self._type(f"-H @dr guest.shutdown {guests} --hold-for prod --yes", follows=False)
        for vmid in vmids:
            self.site.back_up(vmid, STANDBY)
        self._type(f"-H @prod guest.restore {guests} --from dr --backups {OFFSITE}")
        self._type(f"-H @prod guest.start {guests} --yes")

    # Their parts

    def _shut_down_and_power_on(self, options: str) -> list[str]:
        """Return the nodes that are still off."""
        history = self.history
        self._apply(history.before)
        self._type(f"cluster.shutdown {options} --confirm prod", follows=False, risks=["SIT-W-0021"] if options else [])
        late = [history.node] if history.is_late else []
        self._power_on(*(node for node in history.nodes if node not in late))
        self._apply(history.after)
        return late

    def _restore_nodes(self, nodes: Sequence[str], backup: str, *options: str) -> None:
        for node in nodes:
            self.site.reinstall(node, keeps_disks=node not in self.history.lost_disks)
        for node in nodes:
            arguments = " ".join((node, backup, *options))
            self._type(f"node.restore {arguments} --confirm 'restore {node}'", follows=node == nodes[-1])

    def _lose(self, nodes: Sequence[str], lost_disks: Sequence[str]) -> None:
        stamps = self.site.observe().stamps
        self.ledger.keep_only(stamp for node in stamps if node not in lost_disks for stamp in stamps[node])
        self._note_failure(nodes)
        self.log.append(f"lost: {', '.join(nodes)}")
        self.site.power_off(*nodes)

    def _note_failure(self, nodes: Sequence[str]) -> None:
        """After a failure, only ``onboot`` and HA show that a guest of these nodes was running."""
        for vmid, guest in self.ledger.guests.items():
            if self.owners[vmid] in nodes and not (guest.onboot or guest.is_ha):
                self.ledger.should_run.discard(vmid)

    def _power_on(self, *nodes: str) -> None:
        self.log.append(f"power on: {', '.join(nodes)}")
        before = self.site.processes()
        self.site.power_on(*nodes)
        self._check_second_instances(before, f"the boot of {', '.join(nodes)}")

    def _finish(self) -> None:
        self._follow_status()
        for node in self.history.nodes:
            self.site.replicate(node)
        self._judge("at the end")

    # Ordinary changes

    def _apply(self, changes: Iterable[Change]) -> None:
        for change in changes:
            self.log.append(f"change: {change}")
            vmid = change.vmid
            if change.guest:
                self._create(change.guest)
            elif change.action is Action.DESTROY:
                self.site.destroy(vmid, self.owners.pop(vmid))
                self.ledger.forget(vmid)
                continue
            elif change.action is Action.MIGRATE:
                self.site.migrate(vmid, self.owners[vmid], change.node)
                self.owners[vmid] = change.node
            elif change.action is Action.REPLICATE:
                self.site.replicate(self.owners[vmid], vmid)
            else:
                getattr(self.site, change.action)(vmid, self.owners[vmid])
            self._write(vmid)

    def _create(self, guest: Guest) -> None:
        vmid = guest.vmid
        self.site.create(guest)
        self.owners[vmid], self.ledger.guests[vmid] = guest.node, guest
        self.ledger.should_run |= {vmid} if guest.runs else set()
        self._write(vmid)
        if guest.has_backup:
            self.site.back_up(vmid, guest.node)
        if guest.replica:
            self._write(vmid)
            self.site.replicate(guest.node, vmid)

    def _write(self, vmid: int) -> None:
        self.ledger.record_write(vmid, self.site.write(vmid, self.owners[vmid], next(self._numbers)))

    # The operator, for whom this class is the backend

    def _type(self, arguments: str, *, follows: bool = True, risks: Sequence[str] = ()) -> None:
        """Run a command from the manual. Unless the operator *follows* its last line, it must succeed.

        *risks* are the findings that the manual tells the operator to accept. No other finding is ever accepted.
        """
        command = f"{PROGRAM} {arguments}"
        plan = self.site.pvefleet([*shlex.split(arguments), "--plan"]).document if risks else {}
        command += "".join(f" --accept {key}=checked" for key in plan.get("refusals", ()) if key.startswith((*risks,)))
        if follows:
            self.operator.follow(command, status="")
        elif exit_code := self.screen(command)[0]:
            raise DeadEnd(f"{command} has ended with exit code {exit_code}")

    def _follow_status(self) -> None:
        for cluster in self.clusters:
            status = " ".join(filter(None, (PROGRAM, cluster, "cluster.status")))
            self.operator.follow(status=status)

    def _follow_status_without(self, node: str) -> None:
        """Follow the status until it is OK, or until a refusal advises repairing *node*, which the caller does next."""
        try:
            self._follow_status()
        except Loop:
            last_line = self.operator.transcript.screens[-1].lines[-1]
            if not re.search(rf"hint: no replica and no backup of .* repair {node}\b", last_line):
                raise

    def screen(self, command: str) -> tuple[int, list[str]]:
        self.log.append(f"$ {command}")
        before = None if command.endswith((" --plan", " cluster.status")) else self.site.processes()
        exit_code, lines = self.site.screen(command)
        if selected := re.search(r" -H @(\w+)", command):
            # On a terminal, such a screen ends with the command that exports the variable.
            self.site.export_cluster(selected[1])
        self.log += [*(f"  {line}" for line in lines), f"  [exit code {exit_code}]"]
        if before is not None:
            self._check_second_instances(before, command)
        return exit_code, lines

    def native(self, node: str, command: str) -> int:
        self.log.append(f"{node}# {command}")
        before, exit_code = self.site.processes(), self.site.native(node, command)
        self.log.append(f"  [exit code {exit_code}]")
        self._check_second_instances(before, command)
        return exit_code

    def wait(self, seconds: float) -> None:
        self.site.wait(seconds)

    # The oracle

    def _check_second_instances(self, before: Sequence[tuple[int, str]], cause: str) -> None:
        for vmid in sorted(oracle.running_twice(self.site.processes()) - oracle.running_twice(before)):
            self.violations.append(f"twice: guest {vmid} runs twice after {cause}")

    def _judge(self, moment: str) -> None:
        statuses, checks = (
            [self.site.pvefleet([*cluster.split(), task]) for cluster in self.clusters]
            for task in ("cluster.status", "cluster.check")
        )
        findings = [finding for reply in (*statuses, *checks) for finding in reply.problems]
        self.log += [f"{moment}: {finding['code']} {finding['message']}" for finding in findings]
        is_ok = all(status.exit_code == ExitCode.OK for status in statuses)
        found = [
            *oracle.violations(self.ledger, self.site.observe(), findings, is_ok=is_ok),
            *(f"twice: guest {vmid} still runs twice" for vmid in oracle.running_twice(self.site.processes())),
        ]
        self.violations += [f"{violation}, {moment}" for violation in found]


def _joined(vmids: Iterable[int]) -> str:
    return ",".join(map(str, vmids))
