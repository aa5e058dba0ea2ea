"""The filter through which the logs for ``node.why`` pass on a node."""

from __future__ import annotations

from pvefleet.features.diagnosis.reboot_cause.messages import filter_cluster_log, filter_journal, shown_part


def main(log: str) -> None:
    """Copy a *log*, ``journal`` or ``cluster``, from standard input to standard output."""
    with open(0, "rb") as source, open(1, "wb") as output:
        text = source.read().decode(errors="replace")
        filtered = filter_journal(text, shown_part) if log == "journal" else filter_cluster_log(text)
        output.write(filtered.encode())
