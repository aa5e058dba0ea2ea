"""The view of each report and the class of each procedure, by name. They are imported on first use."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

from pvefleet.core.errors import Refused
from pvefleet.core.stored_names import kind_name
from pvefleet.core.task_traits import traits_of

VIEWS = {
    "StatusReport": "pvefleet.status.view:print_status",
    "ClustersReport": "pvefleet.status.clusters_view:print_clusters",
    "AgentReport": "pvefleet.agent.view:print_agent",
    "AlertTestReport": "pvefleet.agent.view:print_alert_test",
    "NodesReport": "pvefleet.status.view:print_nodes",
    "LinksReport": "pvefleet.status.view:print_links",
    "CorosyncReport": "pvefleet.corosync.view:print_corosync",
    "AcmeReport": "pvefleet.certificates.view:print_acme",
    "BackupReport": "pvefleet.recovery.backup.view:print_backup",
    "CertificatesReport": "pvefleet.certificates.view:print_certificates",
    "CompareReport": "pvefleet.corosync.compare_view:print_compare",
    "DiscoveryReport": "pvefleet.access.discovery.view:print_discovery",
    "CheckReport": "pvefleet.status.check_view:print_check",
    "QdeviceReport": "pvefleet.membership.qdevice_view:print_qdevice",
    "PreflightReport": "pvefleet.membership.preflight_view:print_preflight",
    "WizardReport": "pvefleet.wizards.cluster_view:print_wizard",
    "NagiosReport": "pvefleet.status.check_view:print_nagios",
    "TextReport": "pvefleet.status.check_view:print_text",
    "HaReport": "pvefleet.ha.view:print_ha",
    "HaRulesReport": "pvefleet.ha.view:print_ha_rules",
    "HaGroupsReport": "pvefleet.ha.view:print_ha_groups",
    "RecoverReport": "pvefleet.ha.recover_view:print_recover",
    "HaWizardReport": "pvefleet.wizards.ha_view:print_ha_wizard",
    "WhatIfReport": "pvefleet.ha.what_if_view:print_what_if",
    "GuestListReport": "pvefleet.guests.view:print_guest_list",
    "GuestBackupsReport": "pvefleet.recovery.guest_restore.listing_view:print_guest_backups",
    "SnapshotListReport": "pvefleet.snapshots.view:print_snapshot_list",
    "OrphansReport": "pvefleet.snapshots.view:print_orphans",
    "SnapshotConfigReport": "pvefleet.snapshots.view:print_snapshot_config",
    "ChangesReport": "pvefleet.diagnosis.changes.view:print_changes",
    "LogsReport": "pvefleet.diagnosis.logs.view:print_logs",
    "ReplicationReport": "pvefleet.replication.view:print_replication",
    "ReplicationListReport": "pvefleet.replication.view:print_list",
    "ReplicationLogReport": "pvefleet.replication.view:print_logs",
    "ScheduleReport": "pvefleet.replication.view:print_schedule",
    "EmergencyReport": "pvefleet.app.help.view:print_emergency",
    "OverviewReport": "pvefleet.app.help.view:print_overview",
    "TaskHelpReport": "pvefleet.app.help.view:print_task_help",
    "TaskListReport": "pvefleet.app.help.view:print_task_list",
    "CompletionReport": "pvefleet.app.help.view:print_completion",
    "ExplainReport": "pvefleet.app.help.view:print_explained",
    "ExecReport": "pvefleet.access.shell.view:print_execution",
    "TrustReport": "pvefleet.access.trust.view:print_trust",
    "PlanReport": "pvefleet.views.run:print_plan",
    "RunReport": "pvefleet.views.run:print_run",
    "ShownRun": "pvefleet.views.run:print_run",
    "RunListReport": "pvefleet.views.run:print_runs",
    "RunNoteReport": "pvefleet.views.run:print_note",
    "EvidenceReport": "pvefleet.evidence.view:print_evidence",
    "RebootCauseReport": "pvefleet.diagnosis.reboot_cause.view:print_reboot_cause",
    "PowerReport": "pvefleet.node_power.view:print_power",
    "BootCheckReport": "pvefleet.diagnosis.boot_check.view:print_boot_check",
    "DatabaseReport": "pvefleet.recovery.database.view:print_databases",
    "PrepareReport": "pvefleet.access.prepare.view:print_prepare",
    "TimelineReport": "pvefleet.views.timeline:print_timeline",
    "RunbookListReport": "pvefleet.runbooks.view:print_list",
    "RunbookReport": "pvefleet.runbooks.view:print_runbook",
    "PaperReport": "pvefleet.runbooks.print_view:print_paper",
    "LintReport": "pvefleet.runbooks.view:print_lint",
    "RehearsalReport": "pvefleet.runbooks.view:print_rehearsal",
    "DrillReport": "pvefleet.runbooks.drill_view:print_drill",
}
"""The function that prints each report, by the report's ``kind``."""

PAGES = {
    "StatusReport": "pvefleet.status.html_view:status_page",
    "TimelineReport": "pvefleet.views.timeline:timeline_page",
    "PaperReport": "pvefleet.runbooks.print_view:paper_page",
    "DrillReport": "pvefleet.runbooks.drill_view:drill_page",
    "RebootCauseReport": "pvefleet.diagnosis.reboot_cause.view:reboot_cause_page",
}
"""The function that renders each report for ``--html``, by the report's ``kind``."""

FUNCTIONS = {
    "report_runbook": "pvefleet.runbooks.run_report:run_report",
    "resume_runbook": "pvefleet.runbooks.run_command:resume",
    "close_runbook": "pvefleet.runbooks.run_command:close",
    "rescue_after_run": "pvefleet.guests.rescue_after_run:rescue_command",
    "examine_failures": "pvefleet.engine.failure_evidence:journal_failures",
    "anonymized_recording": "pvefleet.app.anonymized_recording:AnonymizedRecording",
}
"""The functions of features that the command line calls for any task or run."""


def procedure_class(name: str) -> type[Any]:
    """Return the class of the procedure *name*. Raise Refused if this version does not have it."""
    if not (reference := traits_of(name).procedures.get(name)):
        raise Refused(
            f"this version of pvefleet does not know the procedure {name}",
            hint="use the version of pvefleet that started the run",
        )
    found: type[Any] = _import_object(f"pvefleet.{reference}")
    return found


def view_of(report: Any) -> Callable[[Any, Any], None]:
    """Return the function that prints *report* on a console."""
    view: Callable[[Any, Any], None] = _import_object(VIEWS[kind_name(type(report))])
    return view


def page_of(report: Any) -> Callable[[Any], str] | None:
    """Return the function that renders *report* as HTML, or None for a report that only says why there is no result."""
    reference = PAGES.get(kind_name(type(report)))
    return _import_object(reference) if reference else None


def call_feature(name: str, *arguments: Any, **options: Any) -> Any:
    """Call the function *name* of :data:`FUNCTIONS`. Its module is imported only now."""
    return _import_object(FUNCTIONS[name])(*arguments, **options)


def _import_object(reference: str) -> Any:
    module, _, name = reference.partition(":")
    return getattr(import_module(module), name)
