"""Build the procedure or report of each ``cluster.qdevice-*`` command."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.polling import query_qnetd
from pvefleet.core.advice import native_step
from pvefleet.core.errors import UsageError
from pvefleet.features.membership.qdevice import RemoveQdevice, SetUpQdevice
from pvefleet.features.membership.qdevice_status import QdeviceReport, qdevice_report
from pvefleet.features.membership.qnetd_checks import configured_qnetd_host, parse_qnetd_address


def setup(host: str, *, install: bool) -> SetUpQdevice:
    """Return the procedure that sets up a QDevice with the QNetd server *host*."""
    return SetUpQdevice(parse_qnetd_address(host), install=install)


def remove(fleet: Fleet, *, purge_host: bool) -> RemoveQdevice:
    """Return the procedure that removes the cluster's QDevice."""
    host = configured_qnetd_host(fleet.facts())
    if purge_host and not host:
        raise UsageError(
            f"cannot use --purge-host: cluster {fleet.cluster} has no QDevice, so its QNetd server is unknown",
            hint=native_step(
                "run there",
                "apt purge corosync-qnetd",
                node="",
                condition="if the QNetd server has no clients (corosync-qnetd-tool -l)",
            ),
        )
    return RemoveQdevice(host, purge_host=purge_host)


def status(fleet: Fleet) -> QdeviceReport:
    """Return the QDevice report. When a recording is replayed, the QNetd server is not queried."""
    cluster = fleet.facts()
    if fleet.replay is None:
        cluster = replace(cluster, qnetd=query_qnetd(fleet, configured_qnetd_host(cluster)))
    return qdevice_report(cluster)
