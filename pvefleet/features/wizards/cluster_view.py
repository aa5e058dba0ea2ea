"""Print the report of ``cluster.wizard``."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_next_steps
from pvefleet.cli.views.findings import print_findings, translated
from pvefleet.cli.views.translation import _, translator
from pvefleet.core.statements import accept_option
from pvefleet.features.wizards.cluster_report import NodeLinks, StageKind, Topic, WizardReport
from pvefleet.features.wizards.view import has_run, print_checklist, print_stages
from pvefleet.model.advice.last_line import last_line

_TOPICS = {
    Topic.VERSIONS: _("all nodes run the same Proxmox VE version"),
    Topic.NAMES: _("host names resolve to the nodes' own addresses, not to 127.0.1.1"),
    Topic.CLOCKS: _("clocks are synchronized (NTP)"),
    Topic.ADDRESSES: _("every node has a unique address on every corosync link"),
    Topic.LINKS: _("corosync has a redundant link on a separate network"),
    Topic.PORTS: _("the required ports are open: TCP 22 and 8006, UDP 5405 and up"),
    Topic.NETWORK: _("network latency is low, and full-size packets get through"),
    Topic.GUESTS: _("the joining nodes have no guests"),
    Topic.LEFTOVERS: _("no node has leftover configuration from another cluster"),
}
_KINDS = {
    StageKind.CREATE: _("create the cluster on the first node"),
    StageKind.JOIN: _("join the other nodes, one at a time"),
    StageKind.QDEVICE: _("set up the QDevice (external vote)"),
}


def print_wizard(report: WizardReport, console: Console) -> None:
    """Print the checklist, the stages with their outcomes, and the findings."""
    say = translator(report.language)
    if has_run(report.stages):
        print_stages(report.stages, _KINDS, console, say)
        return
    print_checklist(report.cluster, ((_TOPICS[point.topic], point.well) for point in report.checklist), console, say)
    if not report.stages:
        console.print(say(_("All nodes are already in the cluster. There is nothing to do.")))
    else:
        _print_links(report.links, say(_("NODE")), say(_("LINKS")), console)
    print_stages(report.stages, _KINDS, console, say)
    console.print()
    print_findings(report.findings, console, if_none=say(_("All pre-checks passed.")), translate=say)
    risks = {f"{finding.code}:{finding.subject}" for finding in report.findings if finding.acceptable}
    if report.refusals and risks.issuperset(report.refusals):
        flags = " ".join(accept_option(shlex.quote(key)) for key in report.refusals)
        console.print(Text.assemble((say(_("To accept the risk, add:")), "hint"), f" {flags}"), soft_wrap=True)
    if blocking := [finding for finding in report.findings if f"{finding.code}:{finding.subject}" in report.refusals]:
        print_next_steps(last_line([translated(finding, say) for finding in blocking], is_refusal=True), console, say)


def _print_links(links: Sequence[NodeLinks], node: str, heading: str, console: Console) -> None:
    width = max(map(len, (node, *(row.node for row in links))))
    console.print(Text(f"{node:{width}}  {heading}", "title"))
    for row in links:
        addresses = ", ".join(f"{address.link}: {address.address}" for address in row.addresses)
        console.print(Text(f"{row.node:{width}}  {addresses or '?'}"))
    console.print()
