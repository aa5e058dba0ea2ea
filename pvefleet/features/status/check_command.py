"""``cluster.check``: poll the sections that the checks declare, run the checks and apply the waivers."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from pvefleet.cli import other_clusters
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, InventoryError, PvefleetError, UsageError
from pvefleet.core.finding import Finding
from pvefleet.facts.agent.alerts import WAIVERS_FILE
from pvefleet.facts.section import Section
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.features.status.check_report import CheckReport, TextReport
from pvefleet.features.status.metrics import metrics_text
from pvefleet.features.status.metrics_command import write_metrics
from pvefleet.features.status.nagios import NagiosReport, nagios_report, nagios_unknown
from pvefleet.features.status.suspects_command import with_suspects
from pvefleet.features.status.waivers_command import load_waivers
from pvefleet.features.status.workstation_command import workstation_findings
from pvefleet.model.cluster import Cluster
from pvefleet.transport.environment import expand_path
from pvefleet.transport.paths import project_root, require_hosts_toml

_STDOUT = "-"


def check(
    fleet: Fleet,
    *,
    only: str = "",
    waivers: str = "",
    nagios: bool = False,
    prometheus: str | None = None,
    quiet: bool = False,
    as_json: bool = False,
) -> CheckReport | NagiosReport | TextReport:
    """Return the report of ``cluster.check`` in the requested form.

    Args:
        only: comma-separated codes or code prefixes; empty for all.
        waivers: the waivers file. If empty, the default file is used if it exists.
        nagios: return the output and exit code of a Nagios plugin.
        prometheus: the file to write the metrics to, or ``-`` to return them; None for no metrics.
        quiet: return the report only if its exit code is not 0.
    """
    _validate_output_options(nagios=nagios, prometheus=prometheus, quiet=quiet, as_json=as_json)
    if nagios:
        try:
            return nagios_report(run_checks(fleet, only=only, waivers=waivers)[1])
        except PvefleetError as error:
            return nagios_unknown(error)
    # A monitoring host is not where an emergency is handled.
    is_workstation = bool(fleet.nodes) and prometheus is None
    here = list(workstation_findings(fleet)) if is_workstation else []
    cluster, report = run_checks(fleet, only=only, waivers=waivers, of_workstation=here)
    if prometheus == _STDOUT:
        return TextReport(tuple(metrics_text(cluster, report).splitlines()), report.exit_code)
    if prometheus:
        write_metrics(expand_path(prometheus), cluster, report)
    is_printed = report.exit_code is not ExitCode.OK if quiet else not prometheus
    return with_suspects(fleet, cluster, report) if is_printed else TextReport((), report.exit_code)


def _validate_output_options(*, nagios: bool, prometheus: str | None, quiet: bool, as_json: bool) -> None:
    if prometheus == "":
        raise UsageError("--prometheus was given an empty file name", hint="omit the name to print the metrics")
    conflicts = (
        (prometheus and nagios, "--prometheus", "--nagios"),
        (prometheus and as_json, "--prometheus", "--json"),
        (quiet and nagios, "--quiet", "--nagios"),
        (quiet and as_json, "--quiet", "--json"),
        (quiet and prometheus == _STDOUT, "--quiet", "--prometheus without a file"),
    )
    for applies, first, second in conflicts:
        if applies:
            raise UsageError(f"{first} cannot be combined with {second}", hint="omit one of the two options")


def run_checks(
    fleet: Fleet, *extra_sections: Section, only: str = "", waivers: str = "", of_workstation: Sequence[Finding] = ()
) -> tuple[Cluster, CheckReport]:
    """Return the facts and the report.

    The facts include the sections in *extra_sections* as well as those of the checks.
    """
    path = expand_path(waivers) if waivers else _default_waivers_file(fleet)
    known = load_waivers(path, required=bool(waivers))
    codes = [code.strip() for code in only.split(",")] if only else []
    for_standbys = other_clusters.SECTIONS if fleet.standby_names else ()
    cluster = other_clusters.with_standbys(fleet, fleet.facts(*checked_sections(), *for_standbys, *extra_sections))
    return cluster, check_report(
        cluster,
        only=codes,
        waivers=known,
        rpo_seconds=fleet.policy.rpo_seconds,
        objectives=fleet.policy.guest_objectives,
        of_workstation=of_workstation,
    )


def _default_waivers_file(fleet: Fleet) -> Path:
    """Return waivers.toml next to hosts.toml. Without hosts.toml, a node uses the copy from ``node.install``."""
    try:
        return require_hosts_toml(fleet.environment).parent / "waivers.toml"
    except InventoryError:
        return Path(WAIVERS_FILE) if fleet.origin_node or fleet.here else project_root() / "waivers.toml"
