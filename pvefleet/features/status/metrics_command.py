"""Write the Prometheus file for node exporter's textfile collector, and read the included alert rules."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from importlib.resources import files
from pathlib import Path

from pvefleet.core.errors import ExitCode, Undelivered
from pvefleet.core.node_runtime.durable_files import replace_file
from pvefleet.features.status.check_report import CheckReport, TextReport
from pvefleet.features.status.metrics import metrics_text
from pvefleet.model.cluster import Cluster

_PMXCFS = Path("/etc/pve")
_HINT = "choose a file in node exporter's textfile directory that this user may write"


def write_metrics(path: Path, cluster: Cluster, report: CheckReport) -> None:
    """Replace *path* atomically with the metrics of *cluster* and *report*, readable by every user.

    Raises:
        Undelivered: the file cannot be written. An existing file is then unchanged.
    """
    try:
        _check_replaceable(path)
        previous = ""
        if not report.nodes_read:
            with suppress(OSError):
                previous = path.read_text("utf-8", "replace")
        text = metrics_text(cluster, report, previous=previous)
        replace_file(path, text.encode(), mode=0o644, require_directory_sync=False)
    except OSError as error:
        raise _unwritable(path, error.strerror or str(error)) from error


def alert_rules() -> TextReport:
    """Return the Prometheus alert rules that are included in the package."""
    text = files(__package__).joinpath("prometheus-alerts.yml").read_text("utf-8")
    return TextReport(tuple(text.splitlines()), ExitCode.OK)


def _check_replaceable(path: Path) -> None:
    """Refuse a path that can hang, and one such as /dev/null or /dev/stdout, which a rename would destroy."""
    if Path(os.path.normpath(path.absolute())).is_relative_to(_PMXCFS):
        raise _unwritable(path, f"{_PMXCFS} is read-only without quorum")
    with suppress(FileNotFoundError):
        if not stat.S_ISREG(path.lstat().st_mode):
            raise _unwritable(path, "not a regular file")


def _unwritable(path: Path, reason: str) -> Undelivered:
    return Undelivered(f"cannot write the metrics to {path}: {reason}", hint=_HINT)
