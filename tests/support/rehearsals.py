"""Rehearse a runbook on a new lab: inject its fault, and recover with pvefleet or with the printed runbook."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import fabfile
from lab.client import Lab
from lab.launch import free_block
from lab.spec import LabSpec
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.core.errors import SourceUnread
from pvefleet.features.runbooks.lab_command import RehearsalLab, open_lab
from pvefleet.features.runbooks.list_show_print_command import list_runbooks, load_runbook_context, printable_runbook
from pvefleet.features.runbooks.print_view import paper_markdown as printed
from pvefleet.features.runbooks.rehearse_command import (
    InjectedFault,
    inject_fault,
    new_fault_filter,
    rehearse_on,
    remaining_faults,
)
from pvefleet.features.runbooks.report import PaperReport
from pvefleet.transport.environment import Environment
from tests.support.disk_markers import Markers, assert_markers, write_markers
from tests.support.labs import stop_shared_labs
from tests.support.paper_runbook import follow_printed_runbook
from tests.support.variants import Variant

FIRST_BLOCK = 61
SHIPPED_RUNBOOKS = sorted(
    path.stem for path in (Path(__file__).parents[2] / "runbooks").glob("*.md") if "." not in path.stem
)
RECOVERY_METHODS = ("paper", "tool")
DEFAULT_VARIANT = Variant()
NEED_HA = ("lost-node", "nodes-rebooted", "ha-failover-test", "rolling-reboot", "site-power", "upgrade-8-to-9")
NEED_HA += ("power-loss",)
NEED_TWO_NODES = ("lost-quorum-two-nodes", "lost-quorum-qdevice")
DRAIN_NODES = ("rolling-reboot", "upgrade-8-to-9")
"""These runbooks drain nodes. The snapshots of the sample VM 100 would block its migration."""
DESTROY_GUESTS_OF_LAST_NODE = ("replace-node", "join-failed")
"""The faults of these runbooks destroy the guests of the last node."""
PRINTED_AFTER_FAULT = ("guest-from-backup", "encrypted-datasets")
"""The fault injection creates the backup or guest that these runbooks need, so they are printed after it."""

_CLUSTER_STATE_SCRIPT = r"""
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
    """A runbook and its lab, which is accessed through both the tests' ``Lab`` and the product's ``RehearsalLab``."""

    name: str
    lab: Lab
    product_lab: RehearsalLab
    variant: Variant = DEFAULT_VARIANT
    markers: Markers = field(default_factory=dict)
    """What the guests' disks must contain after the runbook. Both recovery methods verify the markers."""

    def prepared_for(self, name: str, variant: Variant = DEFAULT_VARIANT) -> Rehearsal:
        """Set up *variant* on this healthy lab, except for its shape, and write the markers for runbook *name*."""
        self.product_lab.run_lines(list(variant.setup_lines(has_rules=self.lab.spec.pve.startswith("9"))))
        if name in DESTROY_GUESTS_OF_LAST_NODE:
            files = self.lab.exec(self.lab.names[-1], ["sh", "-c", "ls /etc/pve/local/*/[0-9]*.conf"])[1].decode()
            variant = replace(variant, removed=(*variant.removed, *(int(Path(file).stem) for file in files.split())))
        return Rehearsal(name, self.lab, self.product_lab, variant, write_markers(self.lab))

    def run(self, method: str) -> None:
        """Inject the fault and recover with one of the :data:`RECOVERY_METHODS`."""
        if method == "tool":
            self.recover_with_pvefleet(self.inject_runbook_fault())
        else:
            assert self.rehearse_on_paper()

    def inject_runbook_fault(self) -> InjectedFault:
        self.product_lab.run_lines(self.variant.before_fault)
        state = inject_fault(self.product_lab, self.name, self.variant.settings)
        self.product_lab.run_lines(self.variant.after_fault)
        return state

    def assert_markers(self) -> None:
        assert_markers(self.lab, self.markers, removed=self.variant.removed)

    def cluster_state(self) -> dict[str, str]:
        """Return what each node reports about votes, links, its release, guests, jobs, HA and storages."""
        return {
            node: self.lab.exec(node, ["sh", "-c", _CLUSTER_STATE_SCRIPT], timeout=60)[1].decode()
            for node in self.lab.names
        }

    def applicable_runbooks(self) -> list[str]:
        with self.product_lab.fleet() as fleet:
            return [row.name for row in list_runbooks(fleet, "en").runbooks if row.fits]

    def recover_with_pvefleet(self, state: InjectedFault) -> None:
        report, _ = rehearse_on(self.product_lab, self.name, state)
        assert (report.exit_code, report.findings) == (0, ()), str(report)
        self.assert_markers()

    def rehearse_on_paper(self) -> list[str]:
        """Print the runbook, inject the fault, follow the printed steps, and return the steps that were executed."""
        remaining_faults(self.product_lab, lambda finding: finding.code.startswith("HAV-E"))
        state = self.inject_runbook_fault() if self.name in PRINTED_AFTER_FAULT else None
        report = self._print_complete_runbook(state.settings if state else self.variant.settings)
        state = state or self.inject_runbook_fault()
        done = follow_printed_runbook(self.lab, printed(report), {step.id: step.lab for step in report.copies[0].steps})
        assert remaining_faults(self.product_lab, new_fault_filter(state.earlier_findings)) == ()
        self.assert_markers()
        return done

    def _print_complete_runbook(self, given_settings: Sequence[str]) -> PaperReport:
        """Print the runbook, and retry while a source was not read. A busy lab does not always respond in time."""
        for _ in range(5):
            with self.product_lab.fleet() as fleet:
                context = load_runbook_context(fleet, self.name, given_settings, "en")
                settings = [
                    f"{setting.name}={setting.value}"
                    for setting in context.resolve_parameters(rehearsing=True).settings
                    if setting.value
                ]
                try:
                    report = printable_runbook(fleet, self.name, settings=settings, language="en")
                except SourceUnread as error:
                    unread = [error.message]
                    continue
            if not (unread := [*context.notes, *report.notes]):
                return report
        raise AssertionError(unread)


@contextmanager
def rehearsal(name: str, directory: Path, variant: Variant = DEFAULT_VARIANT, **shape: Any) -> Iterator[Rehearsal]:
    """Start a lab for runbook *name*, with a marker in every guest disk."""
    stop_shared_labs()
    defaults = {
        "ha": name in NEED_HA,
        "nodes": 2 if name in NEED_TWO_NODES else 3,
        "pve": "8" if "8-to-9" in name else "9.2",
    }
    defaults["ceph"] = 2 if "ceph" in name else 0
    lab = Lab.of(
        LabSpec(**{**defaults, **variant.shape, **shape}, block=free_block(FIRST_BLOCK), haste=2.5),
        directory,
        tied=True,
    )
    try:
        with open_lab(directory, Environment(dict(os.environ), False), ChildCommands(fabfile.ns)) as product_lab:
            if "qdevice" in name:
                product_lab.request("qdevice")
            if name in DRAIN_NODES:
                product_lab.request("shell", "pve01", "qm delsnapshot 100 pre-upgrade && qm delsnapshot 100 base")
            yield Rehearsal(name, lab, product_lab).prepared_for(name, variant)
    finally:
        lab.down()
