"""Print the location of each node's backup, and how to extract the downloaded files."""

from __future__ import annotations

from collections.abc import Sequence

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.console import print_message
from pvefleet.cli.views.rows import Cell, Column, print_rows
from pvefleet.core.formatting import count
from pvefleet.features.recovery.backup.report import BackupReport, BackupRow

_MAX_LISTED = 5


def print_backup(report: BackupReport, console: Console) -> None:
    """Print one line per node, and the command that extracts the downloaded files."""
    console.print(Text.assemble(("Cluster  ", "title"), report.cluster))
    console.print(Text.assemble(("Backup   ", "title"), report.name))
    console.print()
    columns = [Column("NODE"), Column("CONTENTS"), Column("PATH", shrink_order=1, below=True)]
    print_rows(columns, [_row(row) for row in report.nodes], console)
    for row in report.nodes:
        for warning in row.warnings:
            print_message("", "", Text(f"{row.node}: {warning}", "warn"), console)
    if removed := {name for row in report.nodes for name in row.removed}:
        console.print(Text(f"Removed {count(len(removed), 'older backup')} from the nodes."))
    fetched = [row.fetched for row in report.nodes if row.fetched]
    if fetched:
        console.print()
        console.print(Text("Downloaded and verified:"))
        for path in fetched:
            console.print(Text(path), soft_wrap=True)
        extract_command = f"{report.encrypted} <FILE | tar -xz" if report.encrypted else "tar -xzf FILE"
        console.print(Text.assemble(("To extract: ", "hint"), extract_command), soft_wrap=True)
        _print_what_a_restore_needs(report, console)
    if report.removed:
        console.print(Text(f"Removed {count(len(report.removed), 'older download')}."))
    for note in report.notes:
        print_message("", "", Text(note, "warn"), console)


def _print_what_a_restore_needs(report: BackupReport, console: Console) -> None:
    fetched = [row for row in report.nodes if row.fetched]
    if missing := dict.fromkeys(kind for row in fetched for kind in row.missing_secrets):
        console.print()
        console.print(Text(f"These files cannot rebuild a lost cluster. They lack {', '.join(missing)}.", "warn"))
        _print_withheld(fetched, console)
        console.print(Text("For a complete backup, add --with-secrets."))
    elif len(fetched) > 1 and all(row.complete and len(row.peers) == len(fetched) - 1 for row in fetched):
        nodes = ", ".join(row.node for row in fetched)
        console.print(Text(f"Each file can restore {nodes}. Keep one, and the passphrase, outside the cluster."))


def _print_withheld(rows: Sequence[BackupRow], console: Console) -> None:
    files = [file for row in rows for file in row.withheld]
    omitted, filtered = ({file.path for file in files if bool(file.settings) is is_part} for is_part in (False, True))
    console.print(Text(f"Withheld: {count(len(omitted), 'whole file')}, and parts of {count(len(filtered), 'file')}."))
    lines = sorted({file.summary for file in files if file.effective_settings and file.path.startswith("etc/")})
    for line in lines[:_MAX_LISTED]:
        console.print(Text(f"  {line}"), soft_wrap=True)
    if unlisted := lines[_MAX_LISTED:]:
        console.print(Text(f"  and settings in {count(len(unlisted), 'more file')}"))
    console.print(Text("The file WITHHELD in each archive, and --json, list everything."))


def _row(row: BackupRow) -> list[Cell]:
    contents = f"{count(row.files, 'file')}, {row.size / 2**20:.1f} MiB" if row.path else ""
    return [row.node, contents, (row.error, "bad") if row.error else row.path]
