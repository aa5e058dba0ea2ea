"""The clusters of the table of changes. Journals were written on them: what is in them stays as it is."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.x509.oid import NameOID

from tests.support import certificate_stage, failover_stage, ha_stage, join_stage, qdevice_stage, replication_stage
from tests.support.certificate_stage import CertificateStage
from tests.support.certificates import CUSTOM
from tests.support.conf_stage import ConfStage
from tests.support.failover_stage import FailoverStage, proof
from tests.support.failover_world import FailoverWorld
from tests.support.ha_stage import HaCluster
from tests.support.member_stage import MemberStage
from tests.support.replication_stage import copied
from tests.support.replication_world import ReplicationWorld
from tests.support.scenarios.evidence_expected_votes import votequorum
from tests.support.scenarios.joining_remove_node import powers_off
from tests.support.snapshot_stage import SnapshotStage, SnapshotWorld, staged
from tests.support.stage import Stage, restarts
from tests.support.world import NOW, World

_SYSTEMD_RUN = """\
#!/bin/sh
while [ "$1" != pvenode ]; do shift; done
echo "task $*" >>"$STAGE_ASKED"
"""


def _nothing(_stage: Stage, _name: str, _argv: list[str]) -> None:
    """Native commands do nothing beyond what the files show."""


def one_link(folder: Path) -> Stage:
    """Three nodes with a corosync.conf each."""
    return ConfStage(folder, World(3, links=1), _nothing)


def two_links(folder: Path) -> Stage:
    """The same with a second link."""
    return ConfStage(folder, World(3), _nothing)


def members(folder: Path) -> Stage:
    """Three nodes whose corosync can be restarted."""
    return Stage(folder, World(3), restarts)


def leaving(folder: Path) -> Stage:
    """Four nodes that can be shut down and removed."""
    return MemberStage(folder, World(4), powers_off)


def joining(folder: Path) -> Stage:
    """Two members, and pve03 that is to be one."""
    return join_stage.staged(folder, 2, "pve03")


def without_device(folder: Path) -> Stage:
    """Two members, and a machine with a QNetd server."""
    return qdevice_stage.staged(folder)


def with_device(folder: Path) -> Stage:
    """The same with a QDevice that works."""
    return qdevice_stage.staged(folder, device=True)


def one_left(folder: Path) -> Stage:
    """One of three is left, and has no quorum."""
    stage = Stage(folder, World(3), votequorum, proofs=(proof("pve02"), proof("pve03")))
    for name in ("pve02", "pve03"):
        stage.world.kill(name)
    return stage


def votes_forced(folder: Path) -> Stage:
    """Everybody is back, and still only one vote is expected."""
    stage = Stage(folder, World(3), votequorum)
    stage.world.expected = 1
    return stage


def dead(folder: Path) -> Stage:
    """pve02 is dead. Of its guests 100 has a copy on pve03, 101 one there and an older one on pve01, 102 none."""
    world = FailoverWorld()
    world.guest(100, {"pve03": 120}, disks=2)
    world.guest(101, {"pve03": 60, "pve01": 400}, "onboot: 1\nstartup: order=1\n")
    world.guest(102, {})
    return FailoverStage(folder, world, failover_stage.does)


def replicated(folder: Path) -> Stage:
    """Guest 100 is copied to pve02; so was 101, whose job is disabled; 102 never was."""
    world = ReplicationWorld(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02", disable=True)
    world.vm(102, "pve01", "scsi0: local-zfs:vm-102-disk-0,size=4G\n")
    for vmid, nodes in {100: ("pve01", "pve02"), 101: ("pve01", "pve02"), 102: ("pve01",)}.items():
        copied(world, vmid, *nodes)
    return replication_stage.cluster(folder, world)


def snapshots(folder: Path, *, lock: str = "") -> SnapshotStage:
    """Three guests under HA, each with a daily snapshot of the last three days on its disk."""
    world = SnapshotWorld()
    for vmid, node in ((100, "pve01"), (101, "pve02"), (102, "pve03")):
        disk = f"local-zfs:vm-{vmid}-disk-0,size=4G"
        world.vm(vmid, node, f"scsi0: {disk}\n" + (f"lock: {lock}\n" if lock else ""), status="running")
        world.add(f"vm:{vmid}", node, exists=False)
        conf = world.conf(vmid)
        for days in (3, 2, 1):
            name, age = f"auto-daily-202611{21 - days}-030000", 86400 * days
            parent = {"parent": conf.options["parent"]} if "parent" in conf.options else {}
            conf.snapshots[name] = parent | {"snaptime": str(int(NOW) - age), "scsi0": disk}
            conf.options["parent"] = name
            world.pools.snapshot(f"vm-{vmid}-disk-0", name, age, node)
        world.write(vmid, conf)
    return staged(folder, world)


def locked(folder: Path) -> Stage:
    """The same, with a lock that a deletion has left."""
    return snapshots(folder, lock="snapshot-delete")


def under_ha(folder: Path) -> Stage:
    """Guests 100 and 101 are under HA, 102 is not; 100 is ignored. A rule prefers pve01 and pve02 for 100 and 101."""
    world = _guests(HaCluster(3))
    world.node_affinity("web", "vm:100,vm:101", "pve01,pve02")
    return ha_stage.staged(folder, world)


def with_groups(folder: Path) -> Stage:
    """The same on Proxmox VE 8, with a group that nobody is in."""
    world = _guests(HaCluster(3))
    for node in world.nodes.values():
        node.version = "8.4.14"
    world.group("web", "pve01")
    return ha_stage.staged(folder, world)


def _guests(world: HaCluster) -> HaCluster:
    for vmid, node in ((100, "pve01"), (101, "pve02"), (102, "pve03")):
        world.vm(vmid, node, "memory: 512\n", status="running")
    world.add("vm:100", "pve01", state=None, wanted="ignored")
    world.add("vm:101", "pve02")
    return world


def with_own_certificate(folder: Path) -> Stage:
    """pve02 has a certificate of its own."""
    stage = certificate_stage.staged(folder)
    stage.file("pve02", CUSTOM).write_text(certificate()[0])
    stage.reload("pve02")
    stage.mirror()
    return stage


def ordering(folder: Path) -> Stage:
    """An authority signs what pve01 orders, some seconds later."""
    stage = CertificateStage(folder, World(3), _orders)
    (stage.root / "shims" / "systemd-run").write_text(_SYSTEMD_RUN)
    (stage.root / "shims" / "systemd-run").chmod(0o755)
    (stage.pve / "priv" / "account-staging").write_text(
        "account staging https://acme-staging-v02.api.letsencrypt.org/directory\n"
    )
    stage.mirror()
    return stage


def _orders(stage: Stage, name: str, argv: list[str]) -> None:
    assert isinstance(stage, CertificateStage)
    if argv[:3] == ["pvenode", "config", "set"]:
        words = [word.removeprefix("--") for word in argv[3:]]
        settings = "".join(f"setting {key}: {value}\n" for key, value in zip(words[::2], words[1::2], strict=True))
        # What stands in the cluster's files is shown as it is there.
        (stage.pve / "priv" / "account-").write_text(settings)
    if argv[:4] == ["task", "pvenode", "acme", "cert"]:
        stage.world[name].overrides["detached-tasks"] = (
            0,
            "task acme-order\nunit active\nsaid Placing ACME order\n",
            "",
        )

        def signed() -> None:
            stage.file(name, CUSTOM).write_text("FE")
            stage.reload(name)
            stage.world[name].overrides["detached-tasks"] = (
                0,
                "task acme-order\nunit inactive\nexit 0\nsaid TASK OK\n",
                "",
            )
            stage.mirror()

        stage.later(5.0, signed)
    certificate_stage.effects(stage, name, argv)


def certificate() -> tuple[str, str]:
    """Return a certificate and its private key, which are the same every time: a journal has the one in it."""
    key = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "pve02.example.com")])
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(datetime(2026, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(2126, 1, 1, tzinfo=UTC))
        .sign(key, None)
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return made.public_bytes(pem).decode(), private.decode()
