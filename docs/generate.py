"""Generate the command and finding references, the man page, the JSON schemas, the translations and marked blocks.

Run ``.venv/bin/inv docs`` or ``python -m docs.generate``. With ``--check``, outdated files are listed but not written.
"""

from __future__ import annotations

import inspect
import io
import json
import os
import re
import subprocess
import sys
import time
from dataclasses import is_dataclass
from pathlib import Path
from typing import Any

from babel.messages.mofile import write_mo
from babel.messages.pofile import read_po
from pydantic import TypeAdapter

from docs.commands import commands
from pvefleet.cli.completion_scripts import CompletionReport
from pvefleet.cli.evidence.power import PowerReport
from pvefleet.cli.help.emergency_and_explain import EmergencyReport, ExplainReport
from pvefleet.cli.views.json_output import VERSION
from pvefleet.cli.views.translation import LOCALE
from pvefleet.core.advice import fix_text
from pvefleet.core.evidence import EvidenceReport
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.program import NAME, PROGRAM
from pvefleet.core.stored_names import kind_name
from pvefleet.engine.reports.run_list import RunListReport
from pvefleet.engine.reports.runs import PlanReport, RunNoteReport, RunReport, ShownRun
from pvefleet.engine.reports.timeline import TimelineReport
from pvefleet.features.access.discovery.report import DiscoveryReport
from pvefleet.features.access.prepare.report import PrepareReport
from pvefleet.features.access.shell.report import ExecReport
from pvefleet.features.access.trust.report import TrustReport
from pvefleet.features.agent.report import AgentReport, AlertTestReport
from pvefleet.features.certificates.report import AcmeReport, CertificatesReport
from pvefleet.features.corosync.compare import CompareReport
from pvefleet.features.corosync.report import CorosyncReport
from pvefleet.features.corosync.totem_keys import INTERFACE_KEYS, TOTEM_KEYS
from pvefleet.features.diagnosis.boot_check.report import BootCheckReport
from pvefleet.features.diagnosis.changes.report import ChangesReport
from pvefleet.features.diagnosis.logs.report import LogsReport
from pvefleet.features.diagnosis.reboot_cause.report import RebootCauseReport
from pvefleet.features.drill.report import DrillReport
from pvefleet.features.guests.report import GuestListReport
from pvefleet.features.ha.recover_report import RecoverReport
from pvefleet.features.ha.report import HaGroupsReport, HaReport, HaRulesReport
from pvefleet.features.ha.what_if_report import WhatIfReport
from pvefleet.features.membership.preflight_records import PreflightReport
from pvefleet.features.membership.qdevice_status import QdeviceReport
from pvefleet.features.recovery.backup.report import BackupReport
from pvefleet.features.recovery.database.report import DatabaseReport
from pvefleet.features.recovery.guest_restore.listing_report import GuestBackupsReport
from pvefleet.features.replication.report import (
    ReplicationListReport,
    ReplicationLogReport,
    ReplicationReport,
    ScheduleReport,
)
from pvefleet.features.runbooks.report import LintReport, PaperReport, RehearsalReport, RunbookListReport, RunbookReport
from pvefleet.features.snapshots.report import OrphansReport, SnapshotConfigReport, SnapshotListReport
from pvefleet.features.status.check_report import CheckReport
from pvefleet.features.status.clusters_report import ClustersReport
from pvefleet.features.status.report import LinksReport, NodesReport, StatusReport
from pvefleet.features.wizards.cluster_report import WizardReport
from pvefleet.features.wizards.ha_report import HaWizardReport
from pvefleet.model.quorum.totem import Applies
from setup.man_page import man_page

DOCS = Path(__file__).resolve().parent
_TOTEM = re.compile(r"(<!-- totem settings -->).*?(<!-- end of totem settings -->)", re.DOTALL)

REPORTS: dict[str, type[Any]] = {
    "cluster.status": StatusReport,
    "cluster.list": ClustersReport,
    "node.install": AgentReport,
    "node.test-alert": AlertTestReport,
    "cluster.nodes": NodesReport,
    "cluster.links": LinksReport,
    "cluster.corosync": CorosyncReport,
    "cluster.acme-status": AcmeReport,
    "cluster.backup": BackupReport,
    "cluster.certs": CertificatesReport,
    "cluster.changes": ChangesReport,
    "cluster.check": CheckReport,
    "cluster.compare": CompareReport,
    "cluster.discover": DiscoveryReport,
    "cluster.preflight": PreflightReport,
    "cluster.qdevice-status": QdeviceReport,
    "cluster.wizard": WizardReport,
    "emergency": EmergencyReport,
    "completion": CompletionReport,
    "explain": ExplainReport,
    "cluster.exec": ExecReport,
    "cluster.logs": LogsReport,
    "cluster.trust": TrustReport,
    "ha.status": HaReport,
    "ha.rules": HaRulesReport,
    "ha.groups": HaGroupsReport,
    "ha.recover": RecoverReport,
    "ha.what-if": WhatIfReport,
    "ha.wizard": HaWizardReport,
    "snapshot.list": SnapshotListReport,
    "snapshot.config": SnapshotConfigReport,
    "snapshot.orphans": OrphansReport,
    "guest.backups": GuestBackupsReport,
    "guest.list": GuestListReport,
    "replication.status": ReplicationReport,
    "replication.list": ReplicationListReport,
    "replication.log": ReplicationLogReport,
    "replication.explain-schedule": ScheduleReport,
    "plan": PlanReport,
    "run.list": RunListReport,
    "run.show": ShownRun,
    "run.resume": RunReport,
    "run.pause": RunNoteReport,
    "run.report": TimelineReport,
    "runbook.list": RunbookListReport,
    "runbook.show": RunbookReport,
    "runbook.print": PaperReport,
    "runbook.lint": LintReport,
    "runbook.rehearse": RehearsalReport,
    "runbook.drill": DrillReport,
    "node.prepare": PrepareReport,
    "node.evidence": EvidenceReport,
    "node.check-boot": BootCheckReport,
    "node.check-db": DatabaseReport,
    "node.why": RebootCauseReport,
    "node.power": PowerReport,
}

_WITHOUT_FIELD: dict[str, Any] = {
    "cluster": {
        "type": "string",
        "description": "The cluster's name in hosts.toml. Empty on a node, and for commands that use no cluster.",
    },
    "taken_at": {"type": "string", "description": "When this document was created, in ISO 8601 format (UTC)."},
    "findings": {
        "type": "array",
        "maxItems": 0,
        "description": "Always empty, because this command runs no checks. Other keys report any errors.",
    },
}
"""Schemas of the keys that every document has, for reports without a field of that name."""

_HEAD = """\
# Findings

<!-- Generated by docs/generate.py from pvefleet/core/findings/. Do not edit. -->

This page lists every finding. `pvefleet explain NOD-E-0001` prints one entry in a terminal.

A finding's code never changes its meaning. The middle letter is the severity: E is critical (exit code 5), W is a
warning (exit code 4), and I is information (exit code 0). Placeholders in capitals, such as SUBJECT, are replaced by
real names in a report. If an *acceptable* finding blocks a change, you can continue with
`--accept CODE[:SUBJECT]=REASON`.
"""


def findings() -> str:
    """Return the text of docs/findings.md."""
    parts = [_HEAD]
    for kind in sorted(CATALOGUE):
        accept = "acceptable" if kind.acceptable else "not acceptable"
        parts.append(f"\n## {kind.code}: {kind.name}\n\n{kind.severity.value}, {accept}\n\n")
        parts.append(f"{kind.meaning}\n\n*Fix:* {fix_text(kind.generic_fix, quote='`')}\n")
    return "".join(parts)


def schema(command: str) -> str:
    """Return the JSON schema of what *command* prints with ``--json``."""
    report = REPORTS[command]
    made = TypeAdapter(report).json_schema(mode="serialization")
    head = {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": f"{command} --json",
        "description": f"Format version {VERSION}. New keys may be added without a new version.",
    }
    made.pop("title", None)
    made["description"] = "\n\n".join(inspect.getdoc(one) or "" for one in report.__mro__ if is_dataclass(one))
    if listed := getattr(report, "listed", ""):
        items = {key: made["properties"][listed][key] for key in ("type", "items")}
        parts = {key: made[key] for key in ("description", "$defs")}
        return json.dumps(head | parts | items, indent=2, sort_keys=False) + "\n"
    made["properties"] = {
        "kind": {"const": kind_name(report), "description": "The type of this document."},
        "version": {"const": VERSION, "description": "Format version."},
        **{key: said for key, said in _WITHOUT_FIELD.items() if key not in made["properties"]},
        **made["properties"],
    }
    code = made["properties"].pop("exit_code", {"type": "integer", "description": "The command's exit code."})
    made["properties"]["exit_code"] = code
    made["required"] = list(made["properties"])
    return json.dumps(head | made, indent=2, sort_keys=False) + "\n"


def totem_settings() -> str:
    """Return the table of the settings that ``cluster.set-totem`` accepts."""
    effect = {Applies.LIVE: "live", Applies.RESTART: "after a restart"}
    keys = {**TOTEM_KEYS, **{f"interface.N.{name}": key for name, key in INTERFACE_KEYS.items()}}
    rows = [
        f"| `{name}` | {key.meaning} | {key.valid_values} | {effect[key.applies]} |\n" for name, key in keys.items()
    ]
    return "".join(["| Setting | Meaning | Values | Applies |\n|---|---|---|---|\n", *rows])


def with_totem_settings(page: Path) -> str:
    """Return the text of *page* with its marked table regenerated."""
    text = page.read_text(encoding="utf-8")
    return _TOTEM.sub(lambda match: f"{match[1]}\n\n{totem_settings()}\n{match[2]}", text)


def files() -> dict[Path, str]:
    """Return every generated file with its text."""
    made = {DOCS / "schemas" / f"{command}.json": schema(command) for command in REPORTS}
    return made | {
        DOCS / "commands.md": commands(),
        DOCS / "pvefleet.1": man_page(),
        DOCS / "findings.md": findings(),
        DOCS / "corosync.md": with_totem_settings(DOCS / "corosync.md"),
    }


def translations() -> dict[Path, bytes]:
    """Return the compiled translations: what gettext reads of each ``.po`` file."""
    made = {}
    for source in LOCALE.rglob("*.po"):
        compiled = io.BytesIO()
        with source.open("rb") as file:
            write_mo(compiled, read_po(file))
        made[source.with_suffix(".mo")] = compiled.getvalue()
    return made


def stale() -> dict[Path, bytes]:
    """Return the correct content of each generated file that is missing or outdated."""
    made = {path: text.encode() for path, text in files().items()} | translations()
    return {path: content for path, content in made.items() if not path.exists() or path.read_bytes() != content}


def write() -> list[Path]:
    """Write the outdated files and return their paths."""
    if PROGRAM != NAME:
        # Messages contain the name that this process was started with, and the manual must say pvefleet.
        command = [sys.executable, "-m", "docs.generate"]
        done = subprocess.run(command, cwd=DOCS.parent, stdout=subprocess.PIPE, text=True, check=True)
        return [Path(line) for line in done.stdout.splitlines()]
    wanted = stale()
    for path, content in wanted.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    return list(wanted)


if __name__ == "__main__":
    # The generated files must not depend on the local time zone.
    os.environ["TZ"] = "UTC"  # noqa: TID251
    time.tzset()
    for outdated in stale() if sys.argv[1:] == ["--check"] else write():
        sys.stdout.write(f"{outdated}\n")
