"""``runbook.list``, ``runbook.show`` and ``runbook.print``: read the cluster and fill in runbooks for it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.cli.consent import parse_accepts
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.views.translation import _, translator
from pvefleet.core.errors import Refused, SourceUnread, UsageError
from pvefleet.core.finding import Finding
from pvefleet.engine.acceptance import assess_risks, require_valid_accepts
from pvefleet.facts.backup.backups import BACKUPS
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.reporting.fields import cluster_name, common_fields, sort_by_severity
from pvefleet.features.runbooks import matching
from pvefleet.features.runbooks.filled import FilledRunbook
from pvefleet.features.runbooks.filling import applies_to_cluster, fill_runbook, templates_for
from pvefleet.features.runbooks.library_command import in_language, library, named
from pvefleet.features.runbooks.parameters import ResolvedParameters, parse_settings, resolve_parameters
from pvefleet.features.runbooks.report import GuestRow, NodeAddresses, PaperReport, RunbookListReport, RunbookReport
from pvefleet.features.runbooks.runbook import ParameterKind, Runbook
from pvefleet.features.runbooks.site_command import site_findings, values_with_sites
from pvefleet.features.runbooks.templates import Templates, escape_markdown
from pvefleet.features.runbooks.unread_sources import timeout_findings, unread_findings
from pvefleet.features.runbooks.values import unread_config_files
from pvefleet.features.status.check_command import run_checks
from pvefleet.features.wizards.command import wizard_language
from pvefleet.model.cluster import Cluster

_MAX_LISTED = 8


def list_runbooks(fleet: Fleet, language: str) -> RunbookListReport:
    """Return all runbooks. The runbooks that match the current findings come first."""
    language = wizard_language(fleet, language)
    files = [in_language(versions, language) for versions in library(fleet.environment).values()]
    cluster, check = run_checks(fleet)
    values = values_with_sites(fleet, cluster)
    findings = sort_by_severity((*check.findings, *site_findings(fleet, cluster)))
    rows, unreadable = [], []
    for file in files:
        try:
            runbook = file.read()
            rows.append(matching.ranked_row(runbook, templates_for(runbook, values, _), findings, own=file.own))
        except UsageError as error:
            unreadable.append(error.message)
    ranked = tuple(row for _rank, row in sorted(rows, key=lambda pair: (pair[0], not pair[1].own)))
    return RunbookListReport(**common_fields(cluster, check.findings), runbooks=ranked, unreadable=tuple(unreadable))


@dataclass(frozen=True, slots=True)
class RunbookContext:
    """A runbook, the parameter values that are *given*, and the current state of the cluster.

    *error* is raised if the runbook would be incomplete because a source was not read.
    """

    runbook: Runbook
    given: Mapping[str, str]
    facts: Cluster
    findings: Sequence[Finding]
    templates: Templates
    accept: Sequence[str] = ()
    error: type[Refused] = Refused

    def resolve_parameters(self, *, rehearsing: bool = False) -> ResolvedParameters:
        """Return the parameters. Raise *error* if a given guest or job is unknown because a source was not read."""
        try:
            return resolve_parameters(self.runbook, self.templates, self.given, self.findings, rehearsing=rehearsing)
        except UsageError as mistake:
            unread = unread_findings(self.runbook, self.given, self.facts)
            if blocking := [finding for finding in unread if not finding.acceptable]:
                raise self._incomplete_error(blocking) from mistake
            raise

    def _incomplete_error(self, blocking: Sequence[Finding]) -> Refused:
        reasons = _shortened([finding.message for finding in blocking], "; ")
        message = f"runbook {self.runbook.name} would be incomplete ({blocking[0].code}): {reasons}"
        return self.error(message, hint=blocking[0].advice)

    @property
    def notes(self) -> tuple[str, ...]:
        """Notes on what could not be read, on the origin of the commands, and on problems in the runbook's files."""
        runbook = self.runbook
        origin = [f"The commands come from {runbook.file}."] if runbook.own and runbook.translation_file else []
        return (*self._unread_notes(), *origin, *runbook.ignored, *runbook.translation_gaps)

    def _unread_notes(self) -> Iterator[str]:
        """Yield what is missing or assumed because nodes, pools or files could not be read."""
        translate = translator(self.runbook.language)
        if not self.facts.responding_nodes:
            yield translate(_("No node could be read. This runbook is based on hosts.toml only and lists no guests."))
            return
        if unread := [node.name for node in self.facts.nodes if not node.responded]:
            note = _("Could not read {nodes}. It is unknown which guests were running there.")
            yield translate(note).format(nodes=", ".join(unread))
        if pools := [node.name for node in self.facts.responding_nodes if node.has_unknown_replicas]:
            note = _("Could not read the ZFS pools of {nodes}. Replicas are assumed on every job's target.")
            yield translate(note).format(nodes=", ".join(pools))
        if files := unread_config_files(self.facts):
            note = _("Could not read {files}. Commands that depend on these files are missing.")
            yield translate(note).format(files=_shortened(files, ", "))

    def unread_sources(self, resolved: ResolvedParameters) -> tuple[Finding, ...]:
        """Return a finding for each source that the runbook depends on and that did not answer."""
        findings = unread_findings(self.runbook, self.given, self.facts)
        pairs = zip(self.runbook.parameters, resolved.settings, strict=True)
        if any(parameter.codes and not setting.value for parameter, setting in pairs):
            reported = {finding.message for finding in findings}
            findings += tuple(finding for finding in timeout_findings(self.facts) if finding.message not in reported)
        return findings

    def filled(self, resolved: ResolvedParameters) -> FilledRunbook:
        """Fill the runbook in. Raise *error* if a source was not read, unless the operator has accepted that."""
        unread = self.unread_sources(resolved)
        # A timeout may not recur, so an --accept that matches nothing is not an error here.
        weighed = replace(assess_risks(unread, parse_accepts(self.accept)), unmatched=())
        require_valid_accepts(weighed)
        if blocking := sorted(weighed.blocking, key=lambda finding: finding.acceptable):
            raise self._incomplete_error(blocking)
        filled = fill_runbook(self.runbook, resolved)
        warning = translator(self.runbook.language)(_("Steps may be missing or wrong: {source} (accepted: {reason})"))
        notes = (
            f"> {escape_markdown(warning.format(source=finding.message, reason=risk.reason))}"
            for finding, risk in zip(unread, weighed.accepted, strict=True)
        )
        return replace(filled, intro=(*notes, *filled.intro))

    def report(self, resolved: ResolvedParameters) -> RunbookReport:
        """Return the report with the filled-in runbook."""
        runbook = self.runbook
        not_applicable = f"runbook {runbook.name} does not apply to this cluster (it requires: {runbook.clusters.text})"
        return RunbookReport(
            cluster=cluster_name(self.facts),
            taken_at=self.facts.taken_at,
            runbook=self.filled(resolved),
            findings=matching.matching_findings(runbook, self.templates, self.findings),
            notes=self.notes,
            refusal=""
            if applies_to_cluster(runbook, self.templates) or not self.facts.responding_nodes
            else not_applicable,
            next_command=matching.run_command_line(runbook, resolved, self.given, self.accept),
            file=(runbook.translation_file or runbook.file) if runbook.own else "",
        )


def _shortened(texts: Sequence[str], separator: str) -> str:
    return separator.join(texts[:_MAX_LISTED]) + (" …" if texts[_MAX_LISTED:] else "")


def load_runbook_context(fleet: Fleet, name: str, settings: Sequence[str], language: str) -> RunbookContext:
    """Read a runbook and the cluster. Listing backups can be slow, so it is done only if the runbook uses them."""
    runbook = in_language(named(fleet.environment, name), wizard_language(fleet, language)).read()
    given = parse_settings(settings)
    sections = (ZFS, *([BACKUPS] if ".backup" in repr(runbook) else []))
    cluster, check = run_checks(fleet, *sections)
    if not fleet.replay and unread_findings(runbook, given, cluster):
        # On a busy node, a single timeout is common.
        cluster, check = run_checks(fleet, *sections)
    templates = templates_for(runbook, values_with_sites(fleet, cluster), translator(runbook.language))
    return RunbookContext(runbook, given, cluster, check.findings, templates)


def show_runbook(
    fleet: Fleet, name: str, *, settings: Sequence[str], language: str, accept: Sequence[str] = ()
) -> RunbookReport:
    """Return the runbook *name*, filled in for this cluster."""
    context = replace(load_runbook_context(fleet, name, settings, language), accept=accept, error=SourceUnread)
    return context.report(context.resolve_parameters()).for_path(name)


def printable_runbook(
    fleet: Fleet, name: str, *, settings: Sequence[str], language: str, accept: Sequence[str] = ()
) -> PaperReport:
    """Return a runbook for printing, to be followed when pvefleet is not available.

    If the first parameter is a node and has no value, the report contains one copy for each node.
    """
    context = replace(load_runbook_context(fleet, name, settings, language), accept=accept, error=SourceUnread)
    context = replace(context, templates=context.templates.with_values({"on_paper": True}))
    runbook, nodes = context.runbook, context.templates.values["nodes"]
    resolved = context.resolve_parameters()
    first = runbook.parameters[0] if runbook.parameters else None
    variants = [resolved]
    if first and first.kind is ParameterKind.NODE and not resolved.settings[0].value:
        variants = [
            resolve_parameters(runbook, context.templates, {**context.given, first.name: node.name}, context.findings)
            for node in nodes
        ]
    return PaperReport(
        cluster=cluster_name(context.facts),
        taken_at=context.facts.taken_at,
        nodes=tuple(NodeAddresses(node.pve, node.login, tuple(node.links.values()), node.bmc) for node in nodes),
        copies=tuple(map(context.filled, variants)),
        notes=context.notes,
        guests=tuple(
            GuestRow(
                guest.id,
                guest.name,
                guest.node.pve,
                guest.ha,
                guest.running,
                tuple(job.target.pve for job in guest.jobs),
            )
            for guest in context.templates.values["guests"]
        ),
    )
