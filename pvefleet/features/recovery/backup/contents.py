"""The contents of a configuration backup, after it has been opened and verified."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from pvefleet.core.fingerprint import ClusterFingerprint
from pvefleet.features.recovery.backup.withheld import WithheldFile

DATABASE = "config.db"
PVE = "etc/pve/"
PEERS = "peers/"
"""A downloaded file has the manifest and the host files of each other node of its run in ``peers/NODE/``."""
INTERFACES = "layout/ip-address.json"

_REDACTED = re.compile(rb"<redacted-\d+>")
_SECRET_NAMES = (
    ("config.db", "the pmxcfs database"),
    ("etc/corosync/authkey", "the corosync key"),
    ("etc/corosync/q*", "the QDevice certificates"),
    ("etc/pve/priv/storage/*.enc", "the encryption keys of backup storages"),
    ("etc/pve/priv/storage/*", "storage passwords"),
    ("*.keyring", "Ceph keyrings"),
    ("etc/pve/priv/pve-root-ca.key", "the key of the cluster CA"),
    ("etc/pve/priv/shadow.cfg", "user passwords"),
    ("etc/pve/priv/tfa.cfg", "second factors"),
    ("etc/pve/priv/token.cfg", "API tokens"),
    ("etc/pve/nodes/*.key", "TLS keys"),
    ("etc/ssh/ssh_host_*", "SSH host keys"),
    ("*", "other files"),
)
"""Labels for messages only. The allow list decides what is downloaded."""


def describe_secrets(paths: tuple[str, ...]) -> tuple[str, ...]:
    """Return the kinds of secret among *paths* for a message, such as ``the corosync key``."""
    found = {next(name for pattern, name in _SECRET_NAMES if fnmatchcase(path, pattern)) for path in paths}
    return tuple(name for _, name in _SECRET_NAMES if name in found)


@dataclass(frozen=True, slots=True)
class BackupFile:
    """The content and the permission bits of a file."""

    data: bytes = field(repr=False)
    mode: int = 0o644


@dataclass(frozen=True, slots=True)
class Nic:
    """A network interface at the time of the backup.

    Attributes:
        mac: the permanent MAC address in lower case, also for the member of a bond.
        kind: ``bridge``, ``bond``, ``vlan``, ``veth`` and so on; empty for a physical NIC.
        master: the bridge or bond that the interface belongs to.
        addresses: the global addresses in CIDR notation.
    """

    name: str
    mac: str
    kind: str = ""
    master: str = ""
    altnames: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class HostFiles:
    """The files of one node outside /etc/pve. Paths are relative to the root directory, except for ``layout/``.

    Attributes:
        release: the output of ``pveversion``; empty if it is unknown.
        database_version: the version of /etc/pve on this node.
        links: the target of each symbolic link.
        missing_secrets: the files that the node had, but that the download omitted.
        unread: why a file or a part of the layout could not be saved, by path.
        has_host_settings: false for an older backup, which has only the corosync and network configuration.
        settings_digest: identifies the content of /etc/pve on this node, without the status files of HA.
        withheld: the details of the omitted and the filtered files, by path. Downloads up to 0.6.0 have none.
    """

    node: str
    release: str
    fingerprint: ClusterFingerprint
    database_version: int
    files: Mapping[str, BackupFile]
    links: Mapping[str, str]
    missing_secrets: tuple[str, ...]
    unread: Mapping[str, str]
    has_host_settings: bool
    settings_digest: str = ""
    withheld: Mapping[str, WithheldFile] = field(default_factory=dict)

    @property
    def nics(self) -> tuple[Nic, ...] | None:
        """The Ethernet interfaces, or None if the backup does not record them."""
        try:
            entries = json.loads(self.files[INTERFACES].data)
            return tuple(_nic(entry) for entry in entries if entry.get("link_type") == "ether")
        except (KeyError, ValueError, TypeError, AttributeError):
            return None


def _nic(entry: dict[str, Any]) -> Nic:
    details = entry.get("linkinfo", {})
    mac = entry.get("permaddr") or details.get("info_slave_data", {}).get("perm_hwaddr") or entry["address"]
    addresses = [address for address in entry.get("addr_info", ()) if address.get("scope") == "global"]
    return Nic(
        entry["ifname"],
        mac.lower(),
        details.get("info_kind", ""),
        entry.get("master", ""),
        tuple(entry.get("altnames", ())),
        tuple(f"{address['local']}/{address['prefixlen']}" for address in addresses),
    )


@dataclass(frozen=True, slots=True)
class Backup:
    """A verified backup. It contains secrets, so it must never become part of a premise or a report.

    Attributes:
        name: the ID of the run that made the backup. It starts with the time in UTC.
        node: the node that :attr:`database` and :attr:`pve_files` come from.
        reason: the command that made the backup.
        digest: identifies the backup, so that a resumed run can check that it was given the same one.
        database: config.db; None if the backup was downloaded without secrets.
        pve_files: the files in /etc/pve, by path relative to it.
        hosts: the host files by node name. An older backup has only those of :attr:`node`.
        missing_secrets: config.db and the files in ``etc/pve/`` that the download omitted.
        problems: the inconsistencies that :attr:`node` found in its database when it made the backup.
        withheld: the details of the omitted and the filtered files among config.db and ``etc/pve/``, by path.
    """

    name: str
    node: str
    reason: str
    digest: str
    fingerprint: ClusterFingerprint
    database_version: int
    database: bytes | None = field(repr=False)
    pve_files: Mapping[str, bytes] = field(repr=False)
    hosts: Mapping[str, HostFiles] = field(repr=False)
    missing_secrets: tuple[str, ...]
    problems: tuple[str, ...] = ()
    withheld: Mapping[str, WithheldFile] = field(default_factory=dict)

    @property
    def made_at(self) -> str:
        """The time of the backup, such as ``2026-11-21T03:21:04Z``."""
        return re.sub(r"(\d{4})(\d\d)(\d\d)-(\d\d)(\d\d)(\d\d).*", r"\1-\2-\3T\4:\5:\6Z", self.name)

    @property
    def nodes_with_newer_database(self) -> tuple[str, ...]:
        """The nodes whose own file of the same run has later changes to /etc/pve.

        The version alone does not tell, because HA writes its status every few seconds.
        """
        own = self.hosts[self.node].settings_digest if self.node in self.hosts else ""
        return tuple(
            name
            for name, host in self.hosts.items()
            if host.database_version > self.database_version and not (own and own == host.settings_digest)
        )

    def missing_secrets_of(self, node: str) -> tuple[str, ...]:
        """Return the paths of all secrets that a restore of *node* lacks."""
        return self.missing_secrets + (self.hosts[node].missing_secrets if node in self.hosts else ())

    def withheld_of(self, node: str) -> tuple[WithheldFile, ...]:
        """Return the omitted and the filtered files of /etc/pve and of *node*."""
        return (*self.withheld.values(), *(self.hosts[node].withheld.values() if node in self.hosts else ()))

    def redacted_files_of(self, node: str) -> tuple[str, ...]:
        """Return the paths that contain a placeholder from a recording. ``cluster.backup`` itself writes none."""
        files = {PVE + path: data for path, data in self.pve_files.items()}
        if node in self.hosts:
            files |= {path: file.data for path, file in self.hosts[node].files.items()}
        return tuple(sorted(path for path, data in files.items() if _REDACTED.search(data)))
