"""Something that a job, a guest or a service needs is absent. pvefleet must name it, and lead to the repair.

These tests need a lab: the in-memory cluster has no directories, mounts, packages or TLS, and its replication does not
use the target's pool.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from lab.client import Lab
from lab.launch import free_block
from pvefleet.core.errors import ExitCode
from tests.advice.lab_backend import LabBackend
from tests.advice.lab_cluster import TEMPLATE, LabCluster
from tests.journeys.operator import Operator
from tests.support.labs import mark_lab_for_replacement, shared_lab
from tests.system.conftest import FIRST_BLOCK, CommandResult

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

LATE_MOUNT = """\
set -e
mkdir -p /srv/disk /srv/late
mount --bind /srv/disk /srv/late
pvesm add dir late --path /srv/late --content images --nodes pve01
qm create 142 --onboot 1 --scsi0 late:1
umount /srv/late
qm start 142 2>&1 | grep 'does not exist'
mount --bind /srv/disk /srv/late
"""
EMPTY_CERTIFICATES = """\
for file in priv/pve-root-ca.key pve-root-ca.pem local/pve-ssl.pem; do : >/etc/pve/$file || exit; done
systemctl reload pveproxy
"""
TLS_HANDSHAKE = "timeout 5 openssl s_client -connect 127.0.0.1:8006 </dev/null"
VERIFIED_HANDSHAKE = f"{TLS_HANDSHAKE} -CAfile /etc/pve/pve-root-ca.pem -verify_return_error"
LIBRARY_PACKAGE = "dpkg-query -W -f '${db:Status-Abbrev}${Package}\\n' 'libnozzle*' | sed -n 's/^ii *//p'"
BOOT_GRACE_SECONDS = 150
"""For two minutes after a boot, the status waits for corosync. The lab's nodes have the uptime of the workstation."""


@contextmanager
def setting_up() -> Iterator[None]:
    """Turn a failed assertion into an error. ``known_fault`` would accept it as the fault, even in a fixture."""
    try:
        yield
    except AssertionError as error:
        raise RuntimeError(f"the test has not reached its check of the behavior: {error}") from error


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> LabCluster:
    """Three healthy nodes without guests."""

    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("lab"), guests=0, ha=False, block=free_block(FIRST_BLOCK), tied=True)

    with setting_up():
        lab = shared_lab("unmet-needs", start)
        # No test repairs its fault, and an expected failure does not replace the lab as a failure does.
        mark_lab_for_replacement()
        return LabCluster(lab)


def run(cluster: LabCluster, command: str) -> CommandResult:
    """Run a command and print its screen. A crash or a rejected command line is an error."""
    with setting_up():
        result = cluster.operator.fab(*command.split())
        print(f"$ {command}\n{result.err}{result.out}")
        assert result.exit in (ExitCode.OK, ExitCode.REFUSED, ExitCode.WARNING, ExitCode.CRITICAL), result.err
    return result


def problems(cluster: LabCluster, command: str) -> list[str]:
    """Return the message and evidence of each finding that is more than a note."""
    findings = run(cluster, f"{command} --json").document["findings"]
    return [" ".join((item["message"], *item["evidence"])) for item in findings if item["severity"] != "info"]


def last_line(result: CommandResult) -> str:
    return result.out.splitlines()[-1]


def follow_last_lines(
    cluster: LabCluster, goal: str, *, start: str = "", manual_actions: dict[str, Callable[[], object]] | None = None
) -> None:
    """Run the last line of each screen until the script *goal* succeeds on every node."""
    lab = cluster.lab

    def remaining() -> list[str]:
        return [f"this fails on {node}: {goal}" for node in lab.names if lab.exec(node, ["sh", "-c", goal])[0]]

    operator = Operator(LabBackend(lab, cluster.operator, {}), manual_actions or {}, settle_seconds=3.0, timeout=10.0)
    print(operator.reach(remaining, start))


def test_status_leads_to_the_import_of_the_pool_that_a_replication_target_lacks(cluster: LabCluster) -> None:
    with setting_up():
        cluster.shell("pve02", "zpool export rpool")
        cluster.shell("pve01", "qm create 140 --scsi0 local-zfs:1 && pvesr create-local-job 140-0 pve02")
        cluster.shell("pve01", "! pvesr run --id 140-0")
        assert any("140-0" in problem for problem in problems(cluster, "cluster.status"))

    screen = " ".join(run(cluster, "cluster.status").out.split())

    assert re.search(r"pve02.{0,80}zpool import", screen)
    import_by_hand = {"zpool import": lambda: cluster.shell("pve02", "zpool import rpool")}
    follow_last_lines(cluster, "zfs list rpool/data", manual_actions=import_by_hand)


@pytest.mark.parametrize(
    "setting",
    [
        pytest.param("lxc.mount.entry: /run/exchange shared none bind,create=dir 0 0", id="lxc.mount.entry"),
        pytest.param("mp0: /run/exchange,mp=/shared", id="mp0"),
    ],
)
def test_start_is_refused_if_the_source_of_a_bind_mount_is_missing(cluster: LabCluster, setting: str) -> None:
    """A boot empties /run. Proxmox VE then fails the start, because the directory does not exist."""
    with setting_up():
        cluster.shell("pve01", f"mkdir /run/exchange && pct create 141 {TEMPLATE} --rootfs local-zfs:1")
        cluster.shell("pve01", f"echo '{setting}' >>/etc/pve/lxc/141.conf")
        assert run(cluster, "guest.start 141 --plan").exit == ExitCode.OK
        cluster.shell("pve01", "rmdir /run/exchange")

    assert run(cluster, "guest.start 141 --plan").exit == ExitCode.REFUSED
    assert any("/run/exchange" in text and "pve01" in text for text in problems(cluster, "guest.start 141 --plan"))


def test_status_only_advises_the_start_once_a_late_storage_is_mounted(cluster: LabCluster) -> None:
    with setting_up():
        cluster.shell("pve01", LATE_MOUNT)
        assert run(cluster, "guest.start 142 --plan").exit == ExitCode.OK
        assert any("142" in problem for problem in problems(cluster, "cluster.status"))

    # A line that requires a correction first has a condition in front of its command.
    assert re.fullmatch(r"next: \S+ guest\.start 142", last_line(run(cluster, "cluster.status")))


def test_boot_check_reports_an_onboot_guest_whose_storage_was_mounted_by_hand(cluster: LabCluster) -> None:
    """No entry in /etc/fstab and no unit mounts the storage, so the start fails again at the next boot."""
    cluster.shell("pve01", f"{LATE_MOUNT}qm start 142")

    assert any(re.search(r"\blate\b", problem) for problem in problems(cluster, "node.check-boot pve01"))


@pytest.fixture
def empty_certificates(cluster: LabCluster) -> None:
    """The CA and the certificate of pve02 are empty files, and no TLS handshake with pve02 succeeds."""
    with setting_up():
        for node in cluster.lab.names:
            cluster.wait_for(node, VERIFIED_HANDSHAKE)
        cluster.shell("pve02", EMPTY_CERTIFICATES)
        cluster.wait_for("pve02", f"{TLS_HANDSHAKE} | grep 'no peer certificate'")


@pytest.mark.usefixtures("empty_certificates")
def test_status_reports_a_node_whose_certificate_is_an_empty_file(cluster: LabCluster) -> None:
    assert run(cluster, "cluster.status").exit != ExitCode.OK
    found = problems(cluster, "cluster.status")
    assert any("pve02" in problem and re.search("certificate|pve-ssl", problem) for problem in found)


@pytest.mark.usefixtures("empty_certificates")
def test_last_lines_replace_a_ca_whose_files_are_empty(cluster: LabCluster) -> None:
    with setting_up():
        assert any("pve-root-ca" in problem for problem in problems(cluster, "cluster.certs"))

    follow_last_lines(cluster, VERIFIED_HANDSHAKE, start="pvefleet cluster.certs")


@pytest.fixture
def removed_package(cluster: LabCluster) -> str:
    """The name of a library package that pve03 no longer has, so that its corosync exits with 127."""
    with setting_up():
        (package,) = cluster.shell("pve03", LIBRARY_PACKAGE).split()
        cluster.shell("pve03", f"dpkg --log /var/log/dpkg.log --remove --force-depends {package}")
        cluster.shell("pve03", "! systemctl restart corosync && journalctl -u corosync | grep status=127")
        finding = ("COR-E-0001", "pve03")
        assert finding in cluster.operator.until(finding, others=True, seconds=BOOT_GRACE_SECONDS).findings
    return package


def test_status_names_the_removed_package_that_corosync_needs(cluster: LabCluster, removed_package: str) -> None:
    assert any(removed_package in problem and "pve03" in problem for problem in problems(cluster, "cluster.status"))


def test_last_line_leads_to_the_removed_package_that_corosync_needs(cluster: LabCluster, removed_package: str) -> None:
    """The lab has no mirror, so the test cannot install the package."""
    line = last_line(run(cluster, "cluster.status"))

    assert "pve03" in line
    assert removed_package in line or "cluster.changes" in line
