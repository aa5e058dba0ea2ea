"""Print the reports of ``cluster.certs`` and ``cluster.acme-status`` as text."""

from __future__ import annotations

import re

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.heading import print_heading, print_report_findings
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import count
from pvefleet.core.program import PROGRAM
from pvefleet.features.certificates.checks import CRITICAL_DAYS, warning_days
from pvefleet.features.certificates.report import AccountRow, AcmeReport, CertificateRow, CertificatesReport, OrderRow

_COMMON_NAME = re.compile(r"(?:^|,)CN=((?:\\.|[^,\\])*)")
_LOOPBACK_NAMES = frozenset({"127.0.0.1", "::1", "0:0:0:0:0:0:0:1", "localhost"})
"""Alternative names that every node certificate has."""
_NOTHING: Cell = ("-", "unseen")
_SERVED: dict[bool | None, Cell] = {True: ("yes", "good"), False: ("no", "unseen"), None: ("?", "unseen")}


def print_certificates(report: CertificatesReport, console: Console) -> None:
    """Print the CA, a line per certificate, the fingerprints, and the findings."""
    print_heading(report, [("Cluster CA", _authority(report.authority))], console)
    if report.certificates:
        console.print()
        columns = [Column("NODE"), Column("FILE"), Column("SERVED", shrink_order=3, hide_if_cut=True)]
        columns += [Column("DAYS LEFT", right=True), Column("SUBJECT", shrink_order=1)]
        columns += [
            Column("ISSUER", shrink_order=2, free_text=True),
            Column("ALT NAMES", shrink_order=4, free_text=True),
        ]
        print_rows(columns, [_row(row, report.authority) for row in report.certificates], console)
    shown = [row for row in report.api if row.fingerprint]
    if shown:
        console.print()
        console.print(Text("Fingerprints for a join (pvecm add --fingerprint)", "title"))
        for row in shown:
            # Never truncate the fingerprint: the operator needs to copy it.
            console.print(Text(f"{row.node}  {row.fingerprint}"), soft_wrap=True)
    console.print()
    print_report_findings(report, console)


def _authority(row: CertificateRow | None) -> Text:
    if row is None:
        return Text("could not be read", "unseen")
    return Text(f"{common_name(row.subject)}, {count(row.days_left, 'day')} left")


def _row(row: CertificateRow, authority: CertificateRow | None) -> list[Cell]:
    style = "bad" if row.days_left <= CRITICAL_DAYS else "warn" if row.days_left <= warning_days(row.path) else "good"
    name = row.path.rpartition("/")[2]
    days, subject = (str(row.days_left), style), common_name(row.subject)
    alt_names = [alt_name for alt_name in row.names if alt_name not in _LOOPBACK_NAMES and alt_name != subject]
    issuer = "cluster CA" if authority and row.issuer == authority.subject else common_name(row.issuer)
    return [row.node, name, _SERVED[row.served], days, subject, issuer, " ".join(alt_names)]


def common_name(distinguished: str) -> str:
    """Return the common name of a distinguished name in RFC 2253 format, or the full name if it has no CN."""
    match = _COMMON_NAME.search(distinguished)
    return re.sub(r"\\(.)", r"\1", match[1]) if match else distinguished


def print_acme(report: AcmeReport, console: Console) -> None:
    """Print the accounts, the plugins, a line per node, and the findings."""
    lines = [("Account", _account(row)) for row in report.accounts]
    # A configuration that was read has at least the standalone plugin.
    absent = f"none; to register one: {PROGRAM} cluster.acme-register MAIL" if report.plugins else "?"
    lines = lines or [("Account", Text(absent, "unseen"))]
    plugins = ", ".join(f"{plugin.name} ({plugin.api or plugin.kind})" for plugin in report.plugins)
    print_heading(report, [*lines, ("Plugins", Text(plugins or "?"))], console)
    if report.nodes:
        console.print()
        columns = [Column("NODE"), Column("ACCOUNT", shrink_order=2, hide_if_cut=True), Column("DOMAINS")]
        columns += [
            Column("ISSUER", shrink_order=1, free_text=True),
            Column("EXPIRES IN", right=True),
            Column("LAST ORDER", shrink_order=3, below=True),
        ]
        print_rows(columns, [_order(row) for row in report.nodes], console)
    console.print()
    print_report_findings(report, console)


def _account(row: AccountRow) -> Text:
    return Text.assemble(f"{row.name}: {row.directory}", (" (staging, for tests only)", "warn") if row.staging else "")


def _order(row: OrderRow) -> list[Cell]:
    return [
        row.node,
        row.account or _NOTHING,
        ", ".join(f"{domain}={plugin}" for domain, plugin in row.domains) or _NOTHING,
        common_name(row.issuer) if row.issuer else _NOTHING,
        _NOTHING if row.days_left is None else count(row.days_left, "day"),
        (row.ended, "good" if row.ended == "OK" else "bad") if row.ended else _NOTHING,
    ]
