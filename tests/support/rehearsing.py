"""A new lab that suits a runbook, broken for it, and brought back by the tool or by the printed page."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import fabfile
from lab.client import Lab
from lab.launch import free_block
from lab.spec import LabSpec
from pvefleet.app.child_commands import ChildCommands
from pvefleet.core.errors import SourceUnread
from pvefleet.fleet.environment import Environment
from pvefleet.runbooks.lab_command import RehearsalLab, open_lab
from pvefleet.runbooks.lab_model import TOKEN_TIMEOUT_MS
from pvefleet.runbooks.list_show_print_command import list_runbooks, load_runbook_context, printable_runbook
from pvefleet.runbooks.print_view import paper_markdown as printed
from pvefleet.runbooks.rehearse_command import (
    InjectedFault,
    inject_fault,
    new_fault_filter,
    rehearse_on,
    remaining_faults,
)
from pvefleet.runbooks.report import PaperReport
from tests.support.labs import end
from tests.support.paper import follow

FIRST_BLOCK = 61
SHIPPED = sorted(path.stem for path in (Path(__file__).parents[2] / "runbooks").glob("*.md") if "." not in path.stem)
WITH_HA = ("lost-node", "nodes-rebooted", "ha-failover-test", "rolling-reboot", "site-power", "upgrade-8-to-9")
OF_TWO = ("lost-quorum-two-nodes", "lost-quorum-qdevice")
EMPTY_NODES = ("rolling-reboot", "upgrade-8-to-9")
"""With its snapshots the sample's machine 100 could not leave."""
MAKE_THEIR_SUBJECT = ("guest-from-backup", "encrypted-datasets")
"""The backup and the guest that they are about are made when the lab is broken: they are printed after that."""

_PICTURE = r"""
corosync-quorumtool -s | grep -E '^(Quorate|Expected|Total|Flags)'
grep -E 'name:|_addr:' /etc/pve/corosync.conf | sort
pveversion | cut -d . -f 1
(qm list | awk 'NR > 1 {print $1, $3}'; pct list | awk 'NR > 1 {print $1, $2}') | sort
pvesr list | awk '{print $1, $2, $NF}'
grep -E '^(vm|ct):' /etc/pve/ha/resources.cfg | sort
grep -E '^[a-z]|disable' /etc/pve/storage.cfg | sort
grep -c '^lock:' /etc/pve/local/*/*.conf | sort
"""


@dataclass(frozen=True)
class Rehearsal:
    """One runbook, and the lab for it: as the tests have it, and as the tool does."""

    name: str
    lab: Lab
    ours: RehearsalLab

    def break_it(self) -> InjectedFault:
        return inject_fault(self.ours, self.name, ())

    def picture(self) -> dict[str, str]:
        """What each node says of votes, links, its release, guests, jobs, HA and storages."""
        return {node: self.lab.exec(node, ["sh", "-c", _PICTURE], timeout=60)[1].decode() for node in self.lab.names}

    def fitting(self) -> list[str]:
        with self.ours.fleet() as fleet:
            return [row.name for row in list_runbooks(fleet, "en").runbooks if row.fits]

    def by_the_tool(self, state: InjectedFault) -> None:
        report, _ = rehearse_on(self.ours, self.name, state)
        assert (report.exit_code, report.findings) == (0, ()), report

    def by_paper(self) -> list[str]:
        """Print it while all is well, break the lab, follow the page, and return the steps that were done."""
        remaining_faults(self.ours, lambda one: one.code.startswith("HAV-E"))
        state = self.break_it() if self.name in MAKE_THEIR_SUBJECT else None
        report = self._whole_page(state.settings if state else ())
        state = state or self.break_it()
        done = follow(self.lab, printed(report), {step.id: step.lab for step in report.copies[0].steps})
        assert remaining_faults(self.ours, new_fault_filter(state.earlier_findings)) == ()
        return done

    def _whole_page(self, given: Sequence[str]) -> PaperReport:
        """Print it anew while it says that something was not read: a busy lab does not always answer in time."""
        for _ in range(5):
            with self.ours.fleet() as fleet:
                look = load_runbook_context(fleet, self.name, given, "en")
                settings = [
                    f"{one.name}={one.value}" for one in look.resolve_parameters(rehearsing=True).settings if one.value
                ]
                try:
                    report = printable_runbook(fleet, self.name, settings=settings, language="en")
                except SourceUnread as error:
                    unread = [error.message]
                    continue
            if not (unread := [*look.notes, *report.notes]):
                return report
        raise AssertionError(unread)


@contextmanager
def rehearsal(name: str, folder: Path, **shape: Any) -> Iterator[Rehearsal]:
    end()
    usual = {"ha": name in WITH_HA, "nodes": 2 if name in OF_TWO else 3, "pve": "8" if "8-to-9" in name else "9.2"}
    lab = Lab.of(
        LabSpec(**(usual | shape), block=free_block(FIRST_BLOCK), haste=2.5, token=TOKEN_TIMEOUT_MS), folder, tied=True
    )
    try:
        with open_lab(folder, Environment(dict(os.environ), False), ChildCommands(fabfile.ns)) as ours:
            for order in (one for one in ("qdevice", "ceph") if one in name):
                ours.request(order)
            if name in EMPTY_NODES:
                ours.request("shell", "pve01", "qm delsnapshot 100 pre-upgrade && qm delsnapshot 100 base")
            yield Rehearsal(name, lab, ours)
    finally:
        lab.down()
