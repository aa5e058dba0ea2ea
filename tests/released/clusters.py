"""The in-memory clusters for changes.py. Never change them, because released journals were written on them."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.x509.oid import NameOID

from tests.support import certificate_stage, join_stage, qdevice_stage, replication_stage
from tests.support.certificates import CUSTOM_CERTIFICATE
from tests.support.conf_stage import make_conf_stage
from tests.support.failover_stage import make_proof, stage_with_dead_node
from tests.support.failover_world import make_failover_world
from tests.support.in_memory.node import NOW
from tests.support.in_memory.programs.certificates import reload_proxy
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.certificates import file_of
from tests.support.in_memory.world import World, make_storage_world
from tests.support.scenarios.joining_remove_node import confirm_power_offs


def one_link(directory: Path) -> Stage:
    """Return three nodes with one corosync link. Each node has its own corosync.conf."""
    return make_conf_stage(directory, World(3, links=1))


def two_links(directory: Path) -> Stage:
    """Return three nodes with two corosync links. Each node has its own corosync.conf."""
    return make_conf_stage(directory, World(3))


def members(directory: Path) -> Stage:
    """Return three nodes on which corosync can be restarted."""
    return Stage(directory, World(3))


def leaving(directory: Path) -> Stage:
    """Return four nodes that can be shut down and removed."""
    return confirm_power_offs(make_conf_stage(directory, World(4)))


def joining(directory: Path) -> Stage:
    """Return a two-node cluster and the standalone node pve03, which can join it."""
    return join_stage.make_join_stage(directory, 2, "pve03")


def without_device(directory: Path) -> Stage:
    """Return a two-node cluster without a QDevice, and a host with a QNetd server."""
    return qdevice_stage.make_qdevice_stage(directory)


def with_device(directory: Path) -> Stage:
    """Return a two-node cluster with a working QDevice."""
    return qdevice_stage.make_qdevice_stage(directory, device=True)


def one_left(directory: Path) -> Stage:
    """Return a three-node cluster in which only pve01 is running, without quorum."""
    stage = Stage(directory, World(3), proofs=(make_proof("pve02"), make_proof("pve03")))
    for name in ("pve02", "pve03"):
        stage.world.kill(name)
    return stage


def votes_forced(directory: Path) -> Stage:
    """Return a three-node cluster in which all nodes are online again, but expected votes are still 1."""
    stage = Stage(directory, World(3))
    stage.world.expected = 1
    return stage


def dead(directory: Path) -> Stage:
    """Return a cluster in which pve02 is dead.

    Of its guests, 100 has a replica on pve03, 101 has a replica on pve03 and an older one on pve01, and 102 has none.
    """
    world = make_failover_world()
    world.guest(100, {"pve03": 120}, disks=2)
    world.guest(101, {"pve03": 60, "pve01": 400}, "onboot: 1\nstartup: order=1\n")
    world.guest(102, {})
    return stage_with_dead_node(directory, world)


def replicated(directory: Path) -> Stage:
    """Return a cluster in which guests 100 and 101 have replicas on pve02.

    Job 101-0 is disabled, and guest 102 has no replication job.
    """
    world = make_storage_world(3)
    world.job("100-0", "pve02")
    world.job("101-0", "pve02", disable=True)
    world.vm(102, "pve01", "scsi0: local-zfs:vm-102-disk-0,size=4G\n")
    for vmid, nodes in {100: ("pve01", "pve02"), 101: ("pve01", "pve02"), 102: ("pve01",)}.items():
        world.add_replicas(vmid, *nodes)
    return replication_stage.make_replication_stage(directory, world)


def snapshots(directory: Path, *, lock: str = "") -> Stage:
    """Return a cluster with three HA guests, each with one snapshot for each of the last three days."""
    world = make_storage_world()
    for vmid, node in ((100, "pve01"), (101, "pve02"), (102, "pve03")):
        disk = f"local-zfs:vm-{vmid}-disk-0,size=4G"
        world.vm(vmid, node, f"scsi0: {disk}\n" + (f"lock: {lock}\n" if lock else ""), status="running")
        world.add(f"vm:{vmid}", node, exists=False)
        conf = world.config(vmid)
        for days in (3, 2, 1):
            name, age = f"auto-daily-202611{21 - days}-030000", 86400 * days
            parent = {"parent": conf.options["parent"]} if "parent" in conf.options else {}
            conf.snapshots[name] = parent | {"snaptime": str(int(NOW) - age), "scsi0": disk}
            conf.options["parent"] = name
            world.pools.snapshot(f"vm-{vmid}-disk-0", name, age, node)
        world.save(vmid, conf)
    return Stage(directory, world)


def locked(directory: Path) -> Stage:
    """Return the cluster of :func:`snapshots`, with the lock of an interrupted snapshot deletion on each guest."""
    return snapshots(directory, lock="snapshot-delete")


def under_ha(directory: Path) -> Stage:
    """Return a cluster with the HA guests 100 (ignored) and 101, and the non-HA guest 102.

    A node affinity rule prefers pve01 and pve02 for both HA guests.
    """
    world = _add_guests(World(3))
    world.node_affinity("web", "vm:100,vm:101", "pve01,pve02")
    return Stage(directory, world)


def with_groups(directory: Path) -> Stage:
    """Return a Proxmox VE 8 cluster with the guests of :func:`under_ha` and an HA group without resources."""
    world = _add_guests(World(3))
    for node in world.nodes.values():
        node.version = "8.4.14"
    world.group("web", "pve01")
    return Stage(directory, world)


def _add_guests(world: World) -> World:
    for vmid, node in ((100, "pve01"), (101, "pve02"), (102, "pve03")):
        world.vm(vmid, node, "memory: 512\n", status="running")
    world.add("vm:100", "pve01", state=None, wanted="ignored")
    world.add("vm:101", "pve02")
    return world


def with_own_certificate(directory: Path) -> Stage:
    """Return a cluster in which pve02 has a custom certificate."""
    stage = certificate_stage.make_certificate_stage(directory)
    stage.world.shared.files[file_of("pve02", CUSTOM_CERTIFICATE)] = certificate()[0]
    reload_proxy(stage.world, "pve02")
    return stage


def ordering(directory: Path) -> Stage:
    """Return a cluster in which the ACME CA issues an ordered certificate after five seconds."""
    stage = certificate_stage.make_certificate_stage(directory)
    stage.world.shared.files["priv/acme/staging"] = "https://acme-staging-v02.api.letsencrypt.org/directory"
    return stage


def certificate() -> tuple[str, str]:
    """Return a certificate and its private key. Both are deterministic, because a journal contains the certificate."""
    key = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "pve02.example.com")])
    signed = (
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
    return signed.public_bytes(pem).decode(), private.decode()
