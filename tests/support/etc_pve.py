"""A healthy /etc/pve of three nodes, with the links and generated files of pmxcfs and a marker in every secret."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

FIXTURES = Path(__file__).parents[1] / "fixtures"
SECRET = "hunter2"
NODES = ("pve01", "pve02", "pve03")
STORAGES = f"""\
zfspool: local-zfs
\tpool rpool/data
\tcontent images,rootdir

lvmthin: local-lvm
\tthinpool data
\tvgname pve
\tcontent images,rootdir

pbs: pbs
\tdatastore main
\tserver 192.0.2.9
\tcontent backup

cifs: nas
\tpath /mnt/pve/nas
\tserver 192.0.2.8
\tshare guests
\toptions password={SECRET}
\tcontent images,rootdir
"""


def _vm(vmid: int, storage: str) -> str:
    options = (
        f"args: -spice {SECRET}\ncipassword: {SECRET}\nmemory: 1024\nname: vm{vmid}\nonboot: 1\n"
        f"net0: virtio=BC:24:11:F5:A0:C6,bridge=vmbr0\nscsi0: {storage}:vm-{vmid}-disk-0,size=8G\n"
    )
    return f"#root login {SECRET}\n{options}parent: base\n\n[base]\n{options}snaptime: 1700000000\n"


def write_files(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def write_etc_pve(pve: Path, release: int = 9) -> Path:
    """Write pve03's /etc/pve. VMs 100 (shared) and 101 (replicated) are HA resources, and 103 has only backups."""
    with tarfile.open(FIXTURES / "offline/v1/backup.tar.gz") as backup:
        conf = next(backup.extractfile(file).read() for file in backup if file.name.endswith("pve/corosync.conf"))
    services = {
        sid: {"node": node, "state": "started", "running": 1, "uid": sid}
        for sid, node in (("vm:100", "pve01"), ("vm:101", "pve02"))
    }
    manager = {"master_node": "pve01", "node_status": dict.fromkeys(NODES, "online"), "service_status": services}
    heartbeat = {"timestamp": 1700000900}
    files = {
        ".members": (FIXTURES / "pve-8.4/pmxcfs_members--maintenance.out").read_text(),
        "corosync.conf": conf.decode(),
        "datacenter.cfg": f"http_proxy: http://proxy:{SECRET}@192.0.2.7\n",
        "user.cfg": f"user:root@pam:1:0:::::{SECRET}:\npool:prod::100,101::\n",
        "storage.cfg": STORAGES,
        "jobs.cfg": f"vzdump: nightly\n\tcomment {SECRET}\n\tschedule 21:00\n\tall 1\n\tstorage pbs\n",
        "replication.cfg": "local: 101-0\n\ttarget pve03\n\tsource pve02\n\n"
        "local: 102-0\n\ttarget pve02\n\tsource pve03\n",
        "ha/manager_status": json.dumps(manager | heartbeat),
        "ha/resources.cfg": "vm: 100\n\nvm: 101\n",
        "nodes/pve01/qemu-server/100.conf": _vm(100, "nas"),
        "nodes/pve02/qemu-server/101.conf": _vm(101, "local-zfs"),
        "nodes/pve03/lxc/102.conf": "hostname: ct102\nrootfs: local-zfs:subvol-102-disk-0,size=8G\n",
        "nodes/pve03/qemu-server/103.conf": _vm(103, "local-lvm"),
        **dict.fromkeys(("priv/shadow.cfg", "priv/storage.cfg", "priv/storage/pbs.pw", "pve-www.key"), SECRET),
    }
    for node in NODES:
        files[f"nodes/{node}/lrm_status"] = json.dumps({"state": "active", "mode": "active", "results": {}} | heartbeat)
        files[f"nodes/{node}/pve-ssl.key"] = SECRET
    if release == 8:
        files["ha/groups.cfg"] = "group: pair\n\tnodes pve02,pve03\n\trestricted 1\n"
        files["ha/resources.cfg"] += "\tgroup pair\n"
    else:
        files["ha/rules.cfg"] = "node-affinity: pair\n\tnodes pve02,pve03\n\tresources vm:101\n\tstrict 1\n"
    write_files(pve, files)
    (pve / "local").symlink_to("nodes/pve03")
    for name in ("qemu-server", "lxc"):
        (pve / name).symlink_to(f"nodes/pve03/{name}")
    return pve
