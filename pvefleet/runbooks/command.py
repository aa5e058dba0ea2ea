"""``runbook.list``, ``show`` and ``print``: look at the cluster, and fill runbooks in for it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.app.consent import read_accepts
from pvefleet.cluster.report_fields import cluster_name, common
from pvefleet.core.errors import Refused, SourceUnread, UsageError
from pvefleet.core.finding import Finding
from pvefleet.engine.acceptance import require_fit, weigh
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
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
    """Return every runbook, those first that fit the findings of this minute."""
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
    ranked = tuple(row for _rank, row in sorted(rows, key=lambda one: (one[0], not one[1].own)))
    return RunbookListReport(**common(facts, check.findings), runbooks=ranked, unreadable=tuple(unreadable))


@dataclass(frozen=True, slots=True)
class Look:
    """A runbook, what is *given* of its parameters, and the cluster as it is now."""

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
        """What is not filled in as it would be with all nodes read."""
        say, unread = translator(self.runbook.language), [one.name for one in self.facts.nodes if not one.responded]
        if not self.facts.responding_nodes:
            return (say(_("No node could be read. This runbook is based on hosts.toml only and lists no guests.")),)
        pools = [name for name in pools_unread(self.facts) if name not in unread]
        said = (
            (unread, say(_("Could not read {nodes}. It is unknown which guests were running there."))),
            (pools, say(_("Could not read the ZFS pools of {nodes}. Replicas are assumed on every job's target."))),
        )
        notes = tuple(text.format(nodes=", ".join(nodes)) for nodes, text in said if nodes)
        if files := files_unread(self.facts):
            lacking = say(_("Could not read {files}. Commands that depend on these files are missing."))
            return (*notes, lacking.format(files=", ".join(files[:_MOST]) + (" …" if files[_MOST:] else "")))
        return notes

    def unread(self, resolved: Resolved) -> tuple[Finding, ...]:
        """Return a finding for each source that the runbook depends on and that did not answer."""
        found = unread_findings(self.runbook, self.given, self.facts)
        pairs = zip(self.runbook.parameters, resolved.settings, strict=True)
        if any(parameter.codes and not setting.value for parameter, setting in pairs):
            reported = {finding.message for finding in found}
            found += tuple(finding for finding in timeout_findings(self.facts) if finding.message not in reported)
        return found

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
        """Return it filled in."""
        runbook = self.runbook
        other = f"runbook {runbook.name} does not apply to this cluster (it requires: {runbook.clusters.text})"
        return RunbookReport(
            cluster=cluster_name(self.facts),
            taken_at=self.facts.taken_at,
            runbook=self.filled(resolved, error),
            findings=checks.fitting(runbook, self.templates, self.findings),
            notes=self.notes,
            refusal="" if is_for(runbook, self.templates) or not self.facts.responding_nodes else other,
            next_command=checks.run_line(runbook, resolved, self.given, self.accept),
            file=runbook.file if runbook.own else "",
        )


def looked_at(fleet: Fleet, name: str, settings: Sequence[str], language: str) -> Look:
    """Read one runbook, and the cluster. Backups are only listed for one that names them: that may take long."""
    runbook = in_language(named(fleet.environment, name), spoken(fleet, language)).read()
    given = read_settings(settings)
    sections = (Section.ZFS, *([Section.BACKUPS] if ".backup" in repr(runbook) else []))
    facts, check = checked(fleet, *sections)
    if not fleet.replay and unread_findings(runbook, given, facts):
        # On a busy node, a single timeout is common.
        facts, check = checked(fleet, *sections)
    templates = templates_for(runbook, cluster_values(facts, fleet.entries), translator(runbook.language))
    return Look(runbook, given, facts, check.findings, templates)


def show(
    fleet: Fleet, name: str, *, settings: Sequence[str], language: str, accept: Sequence[str] = ()
) -> RunbookReport:
    """Return one runbook for this cluster."""
    look = replace(looked_at(fleet, name, settings, language), accept=accept)
    report = look.report(look.resolved(SourceUnread), SourceUnread)
    return replace(report, next_command=report.next_command.replace(f" {look.runbook.name}", f" {name}", 1))


def paper(
    fleet: Fleet, name: str, *, settings: Sequence[str], language: str, accept: Sequence[str] = ()
) -> PaperReport:
    """Return one runbook for the day on which this tool does not run. Nobody knows yet which node that is about."""
    look = replace(looked_at(fleet, name, settings, language), accept=accept)
    runbook, resolved, nodes = look.runbook, look.resolved(SourceUnread), look.templates.values["nodes"]
    first = runbook.parameters[0] if runbook.parameters else None
    every = [resolved]
    if first and first.kind is ParameterKind.NODE and not resolved.settings[0].value:
        every = [resolve(runbook, look.templates, {**look.given, first.name: one.name}, look.findings) for one in nodes]
    return PaperReport(
        cluster=cluster_name(look.facts),
        taken_at=look.facts.taken_at,
        nodes=tuple(NodeAddresses(one.pve, one.login, tuple(one.links.values()), one.bmc) for one in nodes),
        copies=tuple(look.filled(copy, SourceUnread) for copy in every),
        notes=look.notes,
    )
