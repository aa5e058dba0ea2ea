"""/etc/pve/ceph.conf, and the settings that adapt Ceph to a lab."""

from __future__ import annotations

from pathlib import Path

from . import cfs
from .layout import ETC_PVE

CONF = ETC_PVE / "ceph.conf"
ADMIN_KEYRING = ETC_PVE / "priv/ceph.client.admin.keyring"
DATA = Path("/var/lib/ceph")
NOT_INSTALLED = Path("/etc/pvelab/ceph-not-installed")
"""Exists on a reinstalled node until `pveceph install` has run."""
INACTIVE_OSDS = Path("/var/lib/pvelab/inactive-osds")
"""Holds the OSDs of a reinstalled node until `ceph-volume` activates them."""
MODULES = "/usr/lib/pvelab/ceph-mgr"
"""The manager's modules. Debian's own do not load, because their dependencies do not support subinterpreters."""
ALWAYS_ON_MODULES = (
    *("balancer", "crash", "devicehealth", "orchestrator", "pg_autoscaler"),
    *("progress", "rbd_support", "status", "telemetry", "volumes"),
)
"""Ceph is unhealthy without these modules, so the lab has empty ones."""

LAB_SETTINGS = {
    "osd_objectstore": "memstore",
    # memstore writes its data to disk only during a full shutdown.
    "osd_fast_shutdown": "false",
    "osd_mon_shutdown_timeout": "1",
    "mgr_module_path": MODULES,
    "mgr_initial_modules": "",
    "osd_pool_default_pg_autoscale_mode": "off",
    "auth_allow_insecure_global_id_reclaim": "false",
    # Detect failures in half the usual time, and report changes sooner.
    "osd_heartbeat_interval": "3",
    "osd_heartbeat_grace": "10",
    "mon_osd_adjust_heartbeat_grace": "false",
    "mon_mgr_beacon_grace": "15",
    "mgr_stats_period": "2",
    "paxos_propose_interval": "0.1",
    # A busy workstation is not a fault of the cluster.
    "mon_warn_on_slow_ping_ratio": "0",
    "mon_clock_drift_allowed": "5",
    "osd_scrub_load_threshold": "1000",
    # Use fewer threads, and write shorter logs.
    "ms_async_op_threads": "1",
    "osd_op_num_shards": "1",
    "osd_op_num_threads_per_shard": "1",
    "osd_op_queue": "wpq",
    "debug_rocksdb": "0",
    "debug_memstore": "-1",
}

Config = dict[str, dict[str, str]]
"""The options of each section."""


def parse(text: str) -> Config:
    """Return the sections of a ceph.conf."""
    config: Config = {}
    section: dict[str, str] = {}
    for line in map(str.strip, text.splitlines()):
        if line.startswith("["):
            section = config.setdefault(line.strip("[]"), {})
        elif "=" in line and line[0] not in "#;":
            key, _, value = line.partition("=")
            section[key.strip().replace(" ", "_")] = value.strip()
    return config


def render(config: Config) -> str:
    """Return the text of a ceph.conf, laid out as Proxmox VE writes it."""
    return "".join(
        f"[{name}]\n" + "".join(f"\t{key} = {value}\n" for key, value in sorted(options.items())) + "\n"
        for name, options in config.items()
    )


def read() -> Config:
    """Read the cluster's ceph.conf."""
    return parse(cfs.read_once(CONF))


def write(config: Config) -> None:
    """Replace the cluster's ceph.conf."""
    cfs.write(CONF, render(config))
