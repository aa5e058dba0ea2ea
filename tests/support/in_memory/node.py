"""The state of one node of the in-memory cluster."""

from __future__ import annotations

from dataclasses import dataclass, field

from pvefleet.core.errors import UnreachableReason
from pvefleet.facts.changes.items import Key, Transition, Value

NOW = 1_795_000_000.0
"""The time at which every in-memory cluster starts."""

Answer = tuple[int, str, str]
"""The exit code, stdout and stderr of a fact source."""

SSH, COROSYNC, PMXCFS, QDEVICE = "ssh", "corosync", "pve-cluster", "corosync-qdevice"
SCHEDULER, STARTALL = "pvescheduler", "pve-guests"
WATCHDOG, CRM, LRM = "watchdog-mux", "pve-ha-crm", "pve-ha-lrm"
WEB_DAEMONS = ("pvedaemon", "pveproxy", "pvestatd")
SERVICES = (PMXCFS, COROSYNC, QDEVICE, SSH, WATCHDOG, CRM, LRM, SCHEDULER, *WEB_DAEMONS, STARTALL)
"""The services of a node, in the order in which they start."""


@dataclass
class Packages:
    """The package manager of a node. *pending* and *mirror* have the lines of ``apt-get -s`` for each change.

    Attributes:
        pending: the changes according to the node's package lists.
        mirror: the changes after the next ``apt-get update``.
        locked_attempts: how many more updates find the package lists locked.
        upgrades: the guests that were running during each upgrade.
    """

    pending: str = ""
    mirror: str = ""
    held: str = ""
    version: str = "9.2.11"
    locked_attempts: int = 0
    is_repository_refused: bool = False
    is_package_broken: bool = False
    is_upgrade_killed: bool = False
    upgrades: list[list[int]] = field(default_factory=list)

    @property
    def simulation(self) -> str:
        """The output of ``apt-get -s dist-upgrade``."""
        held = f"The following packages have been kept back:\n  {self.held}\n" if self.held else ""
        installed, removed = self.pending.count("Inst "), self.pending.count("Remv ")
        return f"{held}{installed} upgraded, 0 newly installed, {removed} to remove and 0 not upgraded.\n{self.pending}"


@dataclass
class WorldNode:
    """The state of one node, including its faults."""

    name: str
    nodeid: int
    unreachable: UnreachableReason | None = None
    uid: int = 0
    """The user ID of the SSH login."""
    address: str = "192.0.2.1:22"
    """The address at which the SSH login is attempted."""
    hostname: str = ""
    version: str = "9.2.11"
    boot_number: int = 11_111_111
    """The start of the boot ID. Each boot increments it."""
    uptime: float = 86400.52
    clock: float = 0.0
    """The seconds by which the node's clock is ahead of NOW."""
    cpu_model: str = ""
    memory: int = 48 * 2**30
    """The bytes of memory that are available for guests."""
    load: str = ""
    """The load sample: CPUs, load average, runnable tasks, CPU pressure, memory pressure. Empty reports no sample."""

    corosync: str = "running"
    """``running``, ``stopped``, ``frozen``, or ``absent`` for a node without a corosync configuration."""
    pmxcfs: str = "running"
    """``running``, ``stopped``, ``hung`` or ``read-only``."""
    partition: int = 0
    started: int = 1000
    """The start time of the corosync process, in kernel ticks."""
    config_version: int = 3
    file_version: int = 3
    record_version: int = 3
    loaded_conf: str = ""
    local_conf: str = ""
    shared_conf: str = ""
    """What corosync runs, /etc/corosync/corosync.conf and /etc/pve/corosync.conf. An empty text is generated from the
    version above it."""
    previous_conf: str = ""
    """What corosync ran before the last reload. The timers of the links lag behind by one reload."""
    reloads: int = 0
    missed_reloads: set[int] = field(default_factory=set)
    """The numbers of the reloads that corosync misses, counted from 1."""
    join_break: str = ""
    """How the next ``pvecm add`` fails. With ``refused``, the task reports an error. With ``request``, the cluster
    lists the node, but the node has no configuration. With ``quorum``, the task is killed while it waits for quorum.
    With ``outdated``, the cluster's configuration changes during the join. With ``dies``, the node loses power as soon
    as it is listed."""
    key: str | None = None
    """The digest of the node's authkey if it is not the cluster's; empty if the file is missing."""
    loaded_key: str | None = None
    key_changed_at: float = NOW - 2 * 86400
    corosync_started_at: float = NOW - 86400
    memberships: list[tuple[float, tuple[int, ...]]] = field(default_factory=list)
    """The time and the node IDs of each membership that corosync has logged."""
    wrong_neighbours: set[str] = field(default_factory=set)
    """The addresses for which a static neighbour entry has a wrong MAC address."""
    is_udp_blocked: bool = False
    dropped_link: int | None = None
    """The link whose packets an nftables table drops."""
    authority: str = "c" * 64
    """The digest of the node's /etc/pve/pve-root-ca.pem."""
    database_entries: list[tuple[str, int, int]] = field(default_factory=list)
    """The files in the node's pmxcfs database: path, version and modification time in seconds since the epoch."""

    has_qdevice_package: bool = True
    has_qdevice_keys: bool = False
    reaches_qnetd_port: bool = True
    may_log_in_to_qnetd: bool = True

    has_certificate: bool = True
    served_certificate: str = ""
    ignores_reload: bool = False
    """Whether pveproxy keeps serving its old certificate."""
    settings: dict[str, str] = field(default_factory=dict)
    """What ``pvenode config set`` has stored."""

    packages: Packages = field(default_factory=Packages)
    units: dict[str, str] = field(default_factory=dict)
    """The state of each unit that differs from a healthy node. sshd, corosync and pmxcfs have their own fields."""
    queued_units: set[str] = field(default_factory=set)
    """The inactive units that have a start job."""
    unit_restarts: dict[str, tuple[int, float]] = field(default_factory=dict)
    """How often systemd has restarted a unit, and the uptime at which the unit last became active."""
    disabled_units: set[str] = field(default_factory=set)
    start_errors: dict[str, str] = field(default_factory=dict)
    """The error with which a unit fails to start."""
    unit_exits: dict[str, tuple[float, str]] = field(default_factory=dict)
    """When and with which error each stopped unit has ended. The error is empty after a clean stop."""

    vms: dict[int, str] = field(default_factory=dict)
    containers: dict[int, str] = field(default_factory=dict)
    unconfigured_vms: set[int] = field(default_factory=set)
    """The VMs that run on this node without a configuration file."""
    processes: dict[int, tuple[int, str]] = field(default_factory=dict)
    """The parent PID and the command line of each pvesm and zfs process, by PID."""
    is_startall_pending: bool = False
    """Whether pve-guests.service has yet to start the onboot guests."""
    failed_starts: dict[int, str] = field(default_factory=dict)
    missed_guests: set[int] = field(default_factory=set)
    """The onboot guests that were not started, because pve-guests.service is disabled."""

    truncates_output: bool = False
    """Whether the node accepts the connection but returns truncated output."""
    delays: dict[str, float] = field(default_factory=dict)
    """The seconds that a source needs, by source name. The source times out if the script allows less."""
    items: dict[Key, Value] = field(default_factory=dict)
    """The present values of the node's files, packages and other items outside /etc/pve."""
    transitions: list[Transition] = field(default_factory=list)
    """The changes that the node knows, also those in /etc/pve."""
    recorded_since: float = 0.0
    healthy_at: float = 0.0
    """When the agent began to record changes, and when it last saw a healthy cluster; 0 without the agent."""

    outputs: dict[str, Answer] = field(default_factory=dict)
    """The answers that a Stage has read from the node's own files, by source name."""
    overrides: dict[str, Answer] = field(default_factory=dict)
    """The answers that a test has set, by source name. They replace all other answers."""

    @property
    def is_powered(self) -> bool:
        """A node that neither answers nor runs corosync is off."""
        return not (self.unreachable is UnreachableReason.TIMEOUT and self.corosync in ("stopped", "absent"))

    @property
    def now(self) -> float:
        """The time on the node's clock."""
        return NOW + self.clock

    @property
    def running_guests(self) -> list[int]:
        """The guests that have a process. A node that has lost power keeps their last status, but runs none."""
        guests = (*self.vms.items(), *self.containers.items())
        return [vmid for vmid, status in guests if status == "running" and self.is_powered]
