"""``runbook.list``, ``runbook.show`` and ``runbook.print``: read the cluster and fill in runbooks for it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.app.consent import read_accepts
from pvefleet.cluster.report_fields import cluster_name, common
from pvefleet.core.errors import Refused, SourceUnread, UsageError
from pvefleet.core.finding import Finding
from pvefleet.engine.acceptance import require_fit, weigh
from pvefleet.facts.backups import BACKUPS
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.zfs import ZFS
from pvefleet.fleet.fleet import Fleet
from pvefleet.runbooks import checks
from pvefleet.runbooks.filled import Filled
from pvefleet.runbooks.filling import fill, is_for, templates_for
from pvefleet.runbooks.library_command import in_language, library, named
from pvefleet.runbooks.parameters import Resolved, read_settings, resolve
from pvefleet.runbooks.report import NodeAddresses, PaperReport, RunbookListReport, RunbookReport
from pvefleet.runbooks.runbook import ParameterKind, Runbook
from pvefleet.runbooks.templates import Templates, as_text
from pvefleet.runbooks.unread import timeout_findings, unread_findings
from pvefleet.runbooks.values import cluster_values, files_unread, pools_unread
from pvefleet.status.check_command import checked
from pvefleet.views.translation import _, translator
from pvefleet.wizards.command import spoken

_MOST = 8


def list_runbooks(fleet: Fleet, language: str) -> RunbookListReport:
    """Return all runbooks. The runbooks that match the current findings come first."""
    language = spoken(fleet, language)
    files = [in_language(versions, language) for versions in library(fleet.environment).values()]
    facts, check = checked(fleet)
    values = cluster_values(facts, fleet.entries)
    rows, unreadable = [], []
    for file in files:
        try:
            runbook = file.read()
            rows.append(checks.row(runbook, templates_for(runbook, values, _), check.findings, own=file.own))
        except UsageError as error:
            unreadable.append(error.message)
    ranked = tuple(row for _rank, row in sorted(rows, key=lambda pair: (pair[0], not pair[1].own)))
    return RunbookListReport(**common(facts, check.findings), runbooks=ranked, unreadable=tuple(unreadable))


@dataclass(frozen=True, slots=True)
class Look:
    """A runbook, the parameter values that are *given*, and the current state of the cluster."""

    runbook: Runbook
    given: Mapping[str, str]
    facts: ClusterFacts
    findings: Sequence[Finding]
    templates: Templates
    accept: Sequence[str] = ()

    def resolved(self, error: type[Refused] = Refused, *, rehearsing: bool = False) -> Resolved:
        """Return the parameters. Raise *error* if a given guest or job is unknown because a source was not read."""
        try:
            return resolve(self.runbook, self.templates, self.given, self.findings, rehearsing=rehearsing)
        except UsageError as mistake:
            unread = unread_findings(self.runbook, self.given, self.facts)
            if blocking := [finding for finding in unread if not finding.acceptable]:
                raise self._incomplete(blocking, error) from mistake
            raise

    def _incomplete(self, blocking: Sequence[Finding], error: type[Refused]) -> Refused:
        reasons = "; ".join(finding.message for finding in blocking[:_MOST]) + (" …" if blocking[_MOST:] else "")
        message = f"runbook {self.runbook.name} would be incomplete ({blocking[0].code}): {reasons}"
        return error(message, hint=blocking[0].fix)

    @property
    def notes(self) -> tuple[str, ...]:
        """Notes on what is missing or assumed because nodes, pools or files could not be read."""
        translate, unread = (
            translator(self.runbook.language),
            [node.name for node in self.facts.nodes if not node.responded],
        )
        if not self.facts.responding_nodes:
            return (
                translate(_("No node could be read. This runbook is based on hosts.toml only and lists no guests.")),
            )
        pools = [name for name in pools_unread(self.facts) if name not in unread]
        templates = (
            (unread, translate(_("Could not read {nodes}. It is unknown which guests were running there."))),
            (
                pools,
                translate(_("Could not read the ZFS pools of {nodes}. Replicas are assumed on every job's target.")),
            ),
        )
        notes = tuple(text.format(nodes=", ".join(nodes)) for nodes, text in templates if nodes)
        if files := files_unread(self.facts):
            template = translate(_("Could not read {files}. Commands that depend on these files are missing."))
            return (*notes, template.format(files=", ".join(files[:_MOST]) + (" …" if files[_MOST:] else "")))
        return notes

    def unread(self, resolved: Resolved) -> tuple[Finding, ...]:
        """Return a finding for each source that the runbook depends on and that did not answer."""
        findings = unread_findings(self.runbook, self.given, self.facts)
        pairs = zip(self.runbook.parameters, resolved.settings, strict=True)
        if any(parameter.codes and not setting.value for parameter, setting in pairs):
            reported = {finding.message for finding in findings}
            findings += tuple(finding for finding in timeout_findings(self.facts) if finding.message not in reported)
        return findings

    def filled(self, resolved: Resolved, error: type[Refused] = Refused) -> Filled:
        """Fill the runbook in. Raise *error* if a source was not read, unless the operator has accepted that."""
        unread = self.unread(resolved)
        # A timeout may not recur, so an --accept that matches nothing is not an error here.
        weighed = replace(weigh(unread, read_accepts(self.accept)), useless=())
        require_fit(weighed)
        if blocking := sorted(weighed.refusing, key=lambda finding: finding.acceptable):
            raise self._incomplete(blocking, error)
        filled = fill(self.runbook, resolved)
        warning = translator(self.runbook.language)(_("Steps may be missing or wrong: {source} (accepted: {reason})"))
        notes = (
            f"> {as_text(warning.format(source=finding.message, reason=risk.reason))}"
            for finding, risk in zip(unread, weighed.taken, strict=True)
        )
        return replace(filled, intro=(*notes, *filled.intro))

    def report(self, resolved: Resolved, error: type[Refused] = Refused) -> RunbookReport:
        """Return the report with the filled-in runbook."""
        runbook = self.runbook
        not_applicable = f"runbook {runbook.name} does not apply to this cluster (it requires: {runbook.clusters.text})"
        return RunbookReport(
            cluster=cluster_name(self.facts),
            taken_at=self.facts.taken_at,
            runbook=self.filled(resolved, error),
            findings=checks.fitting(runbook, self.templates, self.findings),
            notes=self.notes,
            refusal="" if is_for(runbook, self.templates) or not self.facts.responding_nodes else not_applicable,
            next_command=checks.run_line(runbook, resolved, self.given, self.accept),
            file=runbook.file if runbook.own else "",
        )


def looked_at(fleet: Fleet, name: str, settings: Sequence[str], language: str) -> Look:
    """Read a runbook and the cluster. Listing backups can be slow, so it is done only if the runbook uses them."""
    runbook = in_language(named(fleet.environment, name), spoken(fleet, language)).read()
    given = read_settings(settings)
    sections = (ZFS, *([BACKUPS] if ".backup" in repr(runbook) else []))
    facts, check = checked(fleet, *sections)
    if not fleet.replay and unread_findings(runbook, given, facts):
        # On a busy node, a single timeout is common.
        facts, check = checked(fleet, *sections)
    templates = templates_for(runbook, cluster_values(facts, fleet.entries), translator(runbook.language))
    return Look(runbook, given, facts, check.findings, templates)


def show(
    fleet: Fleet, name: str, *, settings: Sequence[str], language: str, accept: Sequence[str] = ()
) -> RunbookReport:
    """Return the runbook *name*, filled in for this cluster."""
    context = replace(looked_at(fleet, name, settings, language), accept=accept)
    report = context.report(context.resolved(SourceUnread), SourceUnread)
    return replace(report, next_command=report.next_command.replace(f" {context.runbook.name}", f" {name}", 1))


def paper(
    fleet: Fleet, name: str, *, settings: Sequence[str], language: str, accept: Sequence[str] = ()
) -> PaperReport:
    """Return a runbook for printing, to be followed when pvefleet is not available.

    If the first parameter is a node and has no value, the report contains one copy for each node.
    """
    context = replace(looked_at(fleet, name, settings, language), accept=accept)
    runbook, resolved, nodes = context.runbook, context.resolved(SourceUnread), context.templates.values["nodes"]
    first = runbook.parameters[0] if runbook.parameters else None
    variants = [resolved]
    if first and first.kind is ParameterKind.NODE and not resolved.settings[0].value:
        variants = [
            resolve(runbook, context.templates, {**context.given, first.name: node.name}, context.findings)
            for node in nodes
        ]
    return PaperReport(
        cluster=cluster_name(context.facts),
        taken_at=context.facts.taken_at,
        nodes=tuple(NodeAddresses(node.pve, node.login, tuple(node.links.values()), node.bmc) for node in nodes),
        copies=tuple(context.filled(copy, SourceUnread) for copy in variants),
        notes=context.notes,
    )
