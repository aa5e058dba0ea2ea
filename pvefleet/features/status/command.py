"""``cluster.status`` and ``cluster.list``. The nodes are polled while the checks are still being imported."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING

from pvefleet.cli.fleet import Fleet
from pvefleet.facts import follow_up_poll  # noqa: F401  The poll's thread must not wait for an import.
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.transport.fanout import start_in_background

if TYPE_CHECKING:
    from pvefleet.features.status.clusters_report import ClustersReport
    from pvefleet.features.status.report import StatusReport
    from pvefleet.model.cluster import Cluster


def cluster_status(fleet: Fleet) -> StatusReport:
    """Return the report of ``cluster.status``."""
    wait_for_facts = start_in_background(partial(replace(fleet, record=None).facts, *STATUS_SECTIONS))

    # Imported here, so that the imports overlap with the poll. The poll's thread needs the model too. If the threads
    # entered its modules from different ends, one of them would get a module that is only partly initialized.
    import_module("pvefleet.model.cluster")
    from pvefleet.features.status.follow_up_command import complete_status

    standbys: tuple[Cluster, ...] = ()
    if fleet.standby_names:
        from pvefleet.cli.other_clusters import read_standbys

        standbys = read_standbys(fleet)
    return complete_status(fleet, wait_for_facts(), standbys)


def list_clusters(fleet: Fleet) -> ClustersReport:
    """Return the report of ``cluster.list``; all clusters are read at the same time."""
    from pvefleet.features.status.clusters_report import clusters_report

    statuses = [
        start_in_background(partial(cluster_status, replace(cluster, waits=fleet.waits))) for cluster in fleet.clusters
    ]
    return clusters_report([status() for status in statuses])
