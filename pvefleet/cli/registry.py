"""The view of each report and the class of each procedure, by name. They are imported on first use."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

from pvefleet.core.errors import Refused
from pvefleet.core.stored_names import kind_name
from pvefleet.core.task_traits import traits_of

VIEWS = {
    "StatusReport": "pvefleet.features.status.view:print_status",
    "ClustersReport": "pvefleet.features.status.clusters_view:print_clusters",
    "AgentReport": "pvefleet.features.agent.view:print_agent",
    "AlertTestReport": "pvefleet.features.agent.view:print_alert_test",
    "NodesReport": "pvefleet.features.status.view:print_nodes",
    "LinksReport": "pvefleet.features.status.view:print_links",
    "CorosyncReport": "pvefleet.features.corosync.view:print_corosync",
    "AcmeReport": "pvefleet.features.certificates.view:print_acme",
    "BackupReport": "pvefleet.features.recovery.backup.view:print_backup",
    "CertificatesReport": "pvefleet.features.certificates.view:print_certificates",
    "CompareReport": "pvefleet.features.corosync.compare_view:print_compare",
    "DiscoveryReport": "pvefleet.features.access.discovery.view:print_discovery",
    "CheckReport": "pvefleet.features.status.check_view:print_check",
    "QdeviceReport": "pvefleet.features.membership.qdevice_view:print_qdevice",
    "PreflightReport": "pvefleet.features.membership.preflight_view:print_preflight",
    "WizardReport": "pvefleet.features.wizards.cluster_view:print_wizard",
    "NagiosReport": "pvefleet.features.status.check_view:print_nagios",
    "TextReport": "pvefleet.features.status.check_view:print_text",
    "HaReport": "pvefleet.features.ha.view:print_ha",
    "HaRulesReport": "pvefleet.features.ha.view:print_ha_rules",
    "HaGroupsReport": "pvefleet.features.ha.view:print_ha_groups",
    "RecoverReport": "pvefleet.features.ha.recover_view:print_recover",
    "HaWizardReport": "pvefleet.features.wizards.ha_view:print_ha_wizard",
    "WhatIfReport": "pvefleet.features.ha.what_if_view:print_what_if",
    "GuestListReport": "pvefleet.features.guests.view:print_guest_list",
    "GuestBackupsReport": "pvefleet.features.recovery.guest_restore.listing_view:print_guest_backups",
    "SnapshotListReport": "pvefleet.features.snapshots.view:print_snapshot_list",
    "OrphansReport": "pvefleet.features.snapshots.view:print_orphans",
    "SnapshotConfigReport": "pvefleet.features.snapshots.view:print_snapshot_config",
    "ChangesReport": "pvefleet.features.diagnosis.changes.view:print_changes",
    "LogsReport": "pvefleet.features.diagnosis.logs.view:print_logs",
    "ReplicationReport": "pvefleet.features.replication.view:print_replication",
    "ReplicationListReport": "pvefleet.features.replication.view:print_list",
    "ReplicationLogReport": "pvefleet.features.replication.view:print_logs",
    "ScheduleReport": "pvefleet.features.replication.view:print_schedule",
    "EmergencyReport": "pvefleet.cli.help.view:print_emergency",
    "OverviewReport": "pvefleet.cli.help.view:print_overview",
    "TaskHelpReport": "pvefleet.cli.help.view:print_task_help",
    "TaskListReport": "pvefleet.cli.help.view:print_task_list",
    "CompletionReport": "pvefleet.cli.help.view:print_completion",
    "ExplainReport": "pvefleet.cli.help.view:print_explained",
    "ExecReport": "pvefleet.features.access.shell.view:print_execution",
    "TrustReport": "pvefleet.features.access.trust.view:print_trust",
    "PlanReport": "pvefleet.cli.views.run:print_plan",
    "RunReport": "pvefleet.cli.views.run:print_run",
    "ShownRun": "pvefleet.cli.views.run:print_run",
    "RunListReport": "pvefleet.cli.views.run:print_runs",
    "RunNoteReport": "pvefleet.cli.views.run:print_note",
    "EvidenceReport": "pvefleet.features.node_power.evidence_view:print_evidence",
    "RebootCauseReport": "pvefleet.features.diagnosis.reboot_cause.view:print_reboot_cause",
    "PowerReport": "pvefleet.features.node_power.view:print_power",
    "BootCheckReport": "pvefleet.features.diagnosis.boot_check.view:print_boot_check",
    "DatabaseReport": "pvefleet.features.recovery.database.view:print_databases",
    "PrepareReport": "pvefleet.features.access.prepare.view:print_prepare",
    "TimelineReport": "pvefleet.cli.views.timeline:print_timeline",
    "RunbookListReport": "pvefleet.features.runbooks.view:print_list",
    "RunbookReport": "pvefleet.features.runbooks.view:print_runbook",
    "PaperReport": "pvefleet.features.runbooks.print_view:print_paper",
    "LintReport": "pvefleet.features.runbooks.view:print_lint",
    "RehearsalReport": "pvefleet.features.runbooks.view:print_rehearsal",
    "DrillReport": "pvefleet.features.drill.view:print_drill",
}
"""The function that prints each report, by the report's ``kind``."""

PAGES = {
    "StatusReport": "pvefleet.features.status.html_view:status_page",
    "TimelineReport": "pvefleet.cli.views.timeline:timeline_page",
    "PaperReport": "pvefleet.features.runbooks.print_view:paper_page",
    "DrillReport": "pvefleet.features.drill.view:drill_page",
    "RebootCauseReport": "pvefleet.features.diagnosis.reboot_cause.view:reboot_cause_page",
}
"""The function that renders each report for ``--html``, by the report's ``kind``."""

FUNCTIONS = {
    "report_runbook": "pvefleet.features.runbooks.run_report:run_report",
    "resume_runbook": "pvefleet.features.runbooks.run_command:resume",
    "close_runbook": "pvefleet.features.runbooks.run_command:close",
    "rescue_after_run": "pvefleet.features.guests.rescue:rescue_command",
    "outages_of_failover": "pvefleet.features.failover.outages_command:outages_of_run",
    "examine_failures": "pvefleet.features.diagnosis.failed_step_command:journal_failures",
    "back_up_nodes": "pvefleet.features.recovery.backup.before_change:back_up_nodes",
    "new_announcer": "pvefleet.features.agent.alerts.announcement:Announcer",
    "anonymized_recording": "pvefleet.features.anonymize.command:AnonymizedRecording",
}
"""The functions of features that the command line calls for any task or run."""


def procedure_class(name: str) -> type[Any]:
    """Return the class of the procedure *name*. Raise Refused if this version does not have it."""
    if not (reference := traits_of(name).procedures.get(name)):
        raise Refused(
            f"this version of pvefleet does not know the procedure {name}",
            hint="use the version of pvefleet that started the run",
        )
    found: type[Any] = _import_object(f"pvefleet.features.{reference}")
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
