"""Build the procedure or report of each ``cluster.qdevice-*`` command."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.app.polling import ask_qnetd
from pvefleet.core.errors import UsageError
from pvefleet.fleet.fleet import Fleet
from pvefleet.joining.qdevice import RemoveQdevice, SetUpQdevice
from pvefleet.joining.qdevice_checks import QdeviceReport, qdevice_report
from pvefleet.joining.qnetd import configured_host, ip_address


def setup(host: str, *, install: bool) -> SetUpQdevice:
    """Return the procedure that sets up a QDevice with the QNetd server *host*."""
    return SetUpQdevice(ip_address(host), install=install)


def remove(fleet: Fleet, *, purge_host: bool) -> RemoveQdevice:
    """Return the procedure that removes the cluster's QDevice."""
    host = configured_host(fleet.facts())
    if purge_host and not host:
        raise UsageError(
            f"cannot use --purge-host: cluster {fleet.cluster} has no QDevice, so its QNetd server is unknown",
            hint="on the QNetd server, check for clients (corosync-qnetd-tool -l), then run: apt purge corosync-qnetd",
        )
    return RemoveQdevice(host, purge_host=purge_host)


def status(fleet: Fleet) -> QdeviceReport:
    """Return the QDevice report. When a recording is replayed, the QNetd server is not queried."""
    facts = fleet.facts()
    if fleet.replay is None:
        facts = replace(facts, qnetd=ask_qnetd(fleet, configured_host(facts)))
    return qdevice_report(facts)
