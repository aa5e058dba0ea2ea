"""The specification of a lab: the number of nodes, and their names, IDs and addresses. This module does no I/O."""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass

from lab.errors import LabError

LINKS = (0, 1)
SWITCH_ID = 254
QNETD, QNETD_ID = "qnetd", 250
"""The name of the QNetd host, and the last octet of its addresses."""
MIN_NODES, MAX_NODES = 2, 32
# Up to this number of nodes, corosync has the settings of a real cluster, except for its token coefficient. Larger labs
# are tuned to use less CPU time.
MAX_SMALL_LAB_NODES = 8
DEFAULT_TOKEN_MS = 3000
"""corosync's own default. The membership survives a short stall of the workstation."""
SHORT_TOKEN_MS = 1000
"""With this token timeout, a new membership forms after 2.2 s instead of 6.6 s, but a short stall can cost quorum."""
MIN_BLOCK, MAX_BLOCK = 2, 254
SSH_PORT = 22
OUTSIDE_PORT = 2222
BMC_PORT = 8443
CEPH_MONITORS, CEPH_POOL, MAX_OSDS = 3, "vm", 2
"""With Ceph: the number of nodes with a monitor and a manager, the pool name, and the maximum of OSDs per node."""
BMC_FAULTS = ("ok", "hang", "deny", "lie")
"""The BMC is healthy, never responds, rejects every login, or reports "off" and ignores power commands."""
MIXED = "mixed"
"""A partly upgraded cluster: the last node runs Proxmox VE 9.2, and the others run 8."""
_MIXED_RELEASES = {MIXED: ("8", "9.2"), "mixed-9.3": ("9.2", "9.3")}
RELEASES = {"9.3": "trixie", "9.2": "trixie", "9.0": "trixie", "8": "bookworm"} | dict.fromkeys(
    _MIXED_RELEASES, "trixie"
)


@dataclass(frozen=True, slots=True)
class NodeSpec:
    """One node of the lab.

    Attributes:
        name: the host name, which is also the Proxmox VE node name.
        id: the corosync node ID, starting at 1. It is also the last octet of the node's addresses.
        block: the second octet of the workstation's loopback address for link 0. Link 1 uses the next block.
    """

    name: str
    id: int
    block: int

    def address(self, link: int) -> str:
        """Return the node's address on a link inside the lab."""
        return link_address(link, self.id)

    def outside(self, link: int) -> str:
        """Return the loopback address on the workstation that is forwarded to the node's sshd over that link."""
        return f"127.{self.block + link}.1.{self.id}"

    @property
    def bmc(self) -> str:
        """The loopback address of the node's BMC on the workstation."""
        return f"127.{self.block}.2.{self.id}"


@dataclass(frozen=True, slots=True)
class LabSpec:
    """The settings that are fixed before a lab starts.

    Attributes:
        nodes: the number of nodes, from 2 to 32.
        pve: the Proxmox VE release whose commands are emulated, a key of ``RELEASES``.
        blank: start standalone nodes, without a cluster or guests.
        guests: the number of sample guests.
        token: the corosync token timeout in milliseconds; the token coefficient is 0. None selects 3000, or more with
            over 24 nodes, so that the membership stays stable on a small workstation.
        block: the second octet of the loopback addresses for link 0. Link 1 uses the next block.
        prefix: the prefix of the node names.
        scale: the factor applied to the delays that the emulated commands copy from real clusters.
        ha: add sample guests to HA. Ignored in a blank lab, and in a lab with more than 8 nodes.
        haste: the factor by which HA rounds and scheduler passes run more often than `scale` implies. Timeouts do not
            change.
        names: explicit node names, which replace the prefix and number.
        cluster: the cluster name.
        links: the number of corosync links, 1 or 2.
        ceph: the number of OSDs on each node; 0 for a lab without Ceph.
        zfs: each node runs real OpenZFS in a storage VM.
        systemd: each node boots real systemd and journald.
        kernel: the lab is one standalone node that boots its own kernel, with real LVM, Btrfs, NFS and softdog.
    """

    nodes: int = 3
    pve: str = "9.2"
    blank: bool = False
    guests: int = 6
    token: int | None = None
    block: int = 77
    prefix: str = "pve"
    scale: float = 0.25
    ha: bool = True
    haste: float = 1.0
    names: tuple[str, ...] = ()
    cluster: str = "lab"
    links: int = len(LINKS)
    ceph: int = 0
    zfs: bool = False
    systemd: bool = False
    kernel: bool = False

    def __post_init__(self) -> None:
        """Validate the settings before anything is started.

        Raises:
            LabError: a value is out of range. The message names the value.
        """
        if self.kernel:
            self._check_kernel_lab()
        elif not MIN_NODES <= self.nodes <= MAX_NODES:
            raise LabError(f"a lab has {MIN_NODES} to {MAX_NODES} nodes, not {self.nodes}")
        if self.pve not in RELEASES:
            raise LabError(f"the lab cannot emulate Proxmox VE {self.pve}; choose from {', '.join(RELEASES)}")
        if not 0 <= self.guests <= 500:
            raise LabError(f"a lab has 0 to 500 sample guests, not {self.guests}")
        if not 300 <= self.token_ms <= 60000:
            raise LabError(f"the token timeout must be between 300 and 60000 ms, not {self.token}")
        if not MIN_BLOCK <= self.block <= MAX_BLOCK:
            raise LabError(
                f"the address block is {MIN_BLOCK} to {MAX_BLOCK} (127.BLOCK.1.N and the next), not {self.block}"
            )
        if not re.fullmatch("[A-Za-z][A-Za-z0-9]{0,11}", self.prefix):
            raise LabError(f"node names start with a letter, then up to 11 letters and digits, not {self.prefix!r}")
        # A specification that was read from JSON has a list here.
        object.__setattr__(self, "names", tuple(self.names))
        if self.names and len(set(self.names) - {QNETD, "rootfs"}) != self.nodes:
            raise LabError(f"{self.nodes} nodes need {self.nodes} different names, other than {QNETD} and rootfs")
        for name in (*self.names, self.cluster):
            if not re.fullmatch("[A-Za-z0-9][A-Za-z0-9_-]{0,62}", name):
                raise LabError(f"invalid name {name!r}: use only letters, digits and dashes")
        if not 1 <= self.links <= len(LINKS):
            raise LabError(f"corosync has 1 or {len(LINKS)} links in a lab, not {self.links}")
        if not 0 <= self.ceph <= MAX_OSDS:
            raise LabError(f"a lab has at most {MAX_OSDS} OSDs on each node, not {self.ceph}")
        if self.ceph and self.blank:
            raise LabError("Ceph needs a cluster, so a blank lab cannot have it")
        if (self.zfs or self.systemd) and self.nodes > MAX_SMALL_LAB_NODES:
            component = "ZFS" if self.zfs else "systemd"
            raise LabError(f"a lab with real {component} has at most {MAX_SMALL_LAB_NODES} nodes, not {self.nodes}")

    def _check_kernel_lab(self) -> None:
        if self.nodes != 1 or not self.blank:
            raise LabError("a lab with a real kernel is one standalone node")
        if self.ceph or self.zfs or self.systemd:
            raise LabError("--kernel cannot be combined with --ceph, --zfs or --systemd")
        if self.suite != "trixie":
            raise LabError(f"a lab with a real kernel runs Debian 13, so it cannot emulate Proxmox VE {self.pve}")

    @property
    def boots_systemd(self) -> bool:
        """Whether PID 1 of the nodes is real systemd."""
        return self.systemd or self.kernel

    @property
    def token_ms(self) -> int:
        """The token timeout for corosync.conf."""
        return max(DEFAULT_TOKEN_MS, 125 * self.nodes) if self.token is None else self.token

    @property
    def has_ha_guests(self) -> bool:
        """Whether some sample guests are added to HA when the lab starts."""
        return self.ha and self.guests > 0 and not self.blank and self.nodes <= MAX_SMALL_LAB_NODES

    @property
    def ha_scale(self) -> float:
        """The factor applied to HA delays. A large or slow lab uses the real delays, to limit the load of HA."""
        return max(1.0, self.scale) if self.kernel or self.nodes > MAX_SMALL_LAB_NODES else self.scale

    @property
    def suite(self) -> str:
        """The Debian release on which this Proxmox VE release is based. Ceph always comes from Debian 13."""
        return "trixie" if self.ceph else RELEASES[self.pve]

    @property
    def members(self) -> tuple[NodeSpec, ...]:
        """The nodes in order of their ids."""
        names = self.names or [f"{self.prefix}{number:02}" for number in range(1, self.nodes + 1)]
        return tuple(NodeSpec(name, number, self.block) for number, name in enumerate(names, 1))

    @property
    def rings(self) -> tuple[int, ...]:
        """The links that corosync uses."""
        return LINKS[: self.links]

    @property
    def qnetd(self) -> NodeSpec:
        """The separate host on which the QNetd server runs, if one is started."""
        return NodeSpec(QNETD, QNETD_ID, self.block)

    def release_of(self, node: NodeSpec) -> str:
        """Return the Proxmox VE release that a node emulates."""
        older, newer = _MIXED_RELEASES.get(self.pve, (self.pve, self.pve))
        return newer if node.id == self.nodes else older

    def to_json(self) -> str:
        """Return the specification as one line of JSON."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> LabSpec:
        """Parse the output of ``to_json``."""
        return cls(**json.loads(text))


def link_address(link: int, node_id: int) -> str:
    """Return the address of a node, or of the switch (ID 254), on a link inside the lab."""
    return f"10.{77 + link}.0.{node_id}"


def mac(link: int, node_id: int) -> str:
    """Return the fixed, locally administered MAC address that corresponds to ``link_address``."""
    return f"02:6c:74:{link:02x}:00:{node_id:02x}"
