"""Print the report of ``ha.wizard``."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_labeled
from pvefleet.cli.views.findings import Translate, print_findings
from pvefleet.cli.views.translation import _, translator
from pvefleet.core.formatting import listed
from pvefleet.features.wizards.ha_report import HaStageKind, HaWizardReport, Practice
from pvefleet.features.wizards.view import has_run, print_checklist, print_stages

_PRACTICES = {
    Practice.VOTES: _("quorum survives a node failure (three nodes, or two and a QDevice)"),
    Practice.LINKS: _("corosync has a redundant link on a separate network"),
    Practice.WATCHDOGS: _("every node has a working watchdog for fencing"),
    Practice.DISKS: _("guest disks and devices are available on every node that HA may choose"),
    Practice.ROOM: _("every HA resource has a recovery node with enough memory"),
    Practice.RULES: _("the HA rules have no conflicts"),
}
_KINDS = {
    HaStageKind.ADD: _("add the guests as HA resources"),
    HaStageKind.TOGETHER: _("keep guests on the same node (resource affinity rule)"),
    HaStageKind.APART: _("keep guests on different nodes (resource affinity rule)"),
    HaStageKind.PREFER: _("set the preferred nodes"),
    HaStageKind.REPLICAS: _("restrict guests to the nodes that have their disks or replicas"),
}
_WITHOUT_BMC = _(
    "No BMC is configured for {}. HA fences by watchdog and needs none, but pvefleet needs a BMC in hosts.toml to "
    "power off a failed node."
)


def print_ha_wizard(report: HaWizardReport, console: Console) -> None:
    """Print the checklist, the stages with their outcomes, the simulated node failures, and the findings."""
    say = translator(report.language)
    finished = has_run(report.stages)
    if not finished:
        checklist = ((_PRACTICES[point.practice], point.well) for point in report.practices)
        print_checklist(report.cluster, checklist, console, say)
        if report.without_bmc:
            console.print(Text(say(_WITHOUT_BMC).format(listed(report.without_bmc)) + "\n"))
    if not report.stages:
        console.print(say(_("The HA resources and rules already exist. There are no commands to run.")))
    print_stages(report.stages, _KINDS, console, say)
    if report.by_hand:
        console.print(Text(say(_("Run this command yourself; the wizard does not run it:")), "title"))
    for line in report.by_hand:
        console.print(f"   {line}", soft_wrap=True)
    if finished:
        return
    console.print()
    console.print(Text(say(_("Estimated outcome if a node fails after these changes:")), "title"))
    for loss in report.losses:
        lines = [Text(", ".join(loss.restarted))] if loss.restarted else []
        lines += [Text(say(_("{} stays down: {}")).format(sid, reason), "bad") for sid, reason in loss.reasons]
        lines = lines or [Text(say(_("no HA resource needs recovery")))]
        print_labeled(f"{loss.node}: ", "", Text("\n").join(lines), console)
    console.print()
    print_findings(report.findings, console, if_none=say(_("All pre-checks passed.")), translate=say)
    if report.stages:
        _print_impact(report, console, say)


def _print_impact(report: HaWizardReport, console: Console, translate: Translate) -> None:
    """Print the guests that HA starts or moves. This comes last, so that it is next to the prompt."""
    lines = [translate(_("HA starts {}")).format(listed(report.starts))] if report.starts else []
    if report.moves:
        lines.append(translate(_("HA moves {} (VMs migrate live, containers restart)")).format(listed(report.moves)))
    if lines:
        print_labeled(translate(_("Impact:")) + " ", "warn", Text("\n".join(lines)), console)
