"""Tests that ``fab cluster.check`` reports no false findings on an unmodified lab."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.lab.pve.captures import Shell
from tests.support.scenarios.lab_link_warnings import TOLERATED_LINK_WARNINGS
from tests.system.conftest import Operator

pytestmark = pytest.mark.lab

EXPECTED_INFO_CODES = ("BKP-I-0001", "PRE-I-0001", "REP-I-0019")
"""Informational findings, which do not affect the exit code: no node is prepared, and the guests lack backups and some
replicas.
"""


@pytest.fixture
def certified(lab_cluster: Lab) -> Lab:
    """The cluster, after every node has created its certificate and corosync has finished path MTU discovery.

    The certificate is the last step of a node's boot. Until discovery ends, corosync reports a small MTU.
    """
    for node in lab_cluster.names:
        Shell(lab_cluster).until(node, "test -e /etc/pve/local/pve-ssl.pem")
        Shell(lab_cluster).until(node, "! corosync-cfgtool -n | grep 'mtu: 469$'")
    return lab_cluster


@pytest.mark.usefixtures("certified")
def test_cluster_check_reports_only_the_expected_findings_on_a_healthy_lab(operator: Operator) -> None:
    checked = operator.fab("cluster.check", "--json")

    codes = [code for code, _ in checked.findings]
    slow = [code for code in codes if code in TOLERATED_LINK_WARNINGS]
    assert [code for code in codes if code not in slow and code not in EXPECTED_INFO_CODES] == ["DRL-W-0009"], (
        checked.out
    )
    assert checked.exit == 4, "some of the lab's guests have neither a replica nor a backup"


@pytest.mark.usefixtures("certified")
def test_cluster_check_reads_all_certificates_and_clocks_without_findings(operator: Operator) -> None:
    checked = operator.fab("cluster.check", "--json", "--only", "OUT,CRT,CLK")

    assert (checked.exit, checked.findings) == (0, [])
