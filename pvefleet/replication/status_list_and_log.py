"""The replication reports that other packages import."""

from __future__ import annotations

from pvefleet.replication.job_list import replication_list
from pvefleet.replication.status import replication_findings, replication_report, replication_summary

__all__ = ["replication_findings", "replication_list", "replication_report", "replication_summary"]
