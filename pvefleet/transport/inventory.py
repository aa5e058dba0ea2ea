"""Load hosts.toml, and select nodes from it by the names given with ``-H``."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal

from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import InventoryError, UsageError
from pvefleet.core.inventory import (
    BRIDGE_NAME,
    INTERACTIVE_TRANSPORT,
    STORAGE_ID,
    BmcEntry,
    ClusterEntry,
    Endpoint,
    GatewayEntry,
    Inventory,
    NodeEntry,
    PasswordSource,
    SshDestination,
    Standby,
)
from pvefleet.core.node_name import names_in_cluster
from pvefleet.core.task_call import TaskCall
from pvefleet.transport.addresses import SSH_PORT, check_port, parse_endpoint
from pvefleet.transport.hosts_schema import BmcTable, ClusterTable, HostsTable, NodeTable, check_value, decode
from pvefleet.transport.node_selection import name_hint
from pvefleet.transport.toml_file import read_toml
from pvefleet.transport.toml_lines import Keys
from pvefleet.transport.toml_records import SchemaError

_NAME = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?\Z")
_BMC_TYPES: dict[str, Literal["ipmitool", "redfish"]] = {"ipmitool": "ipmitool", "redfish": "redfish"}
_BMC_PORTS = {"ipmitool": 623, "redfish": 443}
_IPMI_PRIVILEGES = ("user", "operator", "administrator")
_IPMI_CIPHER_SUITES = range(1, 18)
"""Suite 0 has no authentication."""
_MAX_BMC_SECONDS = 60
_BMC_SYSTEM = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*\Z")
_FINGERPRINT = re.compile(r"(?:sha256[:=])?((?:[0-9a-f]{2}:?){31}[0-9a-f]{2})\Z", re.IGNORECASE)
_PVE_NAME = "pve_name is the output of uname -n on the node, up to the first dot"


def load_inventory(path: Path) -> Inventory:
    """Read and validate a hosts.toml. Relative paths in it are relative to its directory.

    Raises:
        InventoryError: the file cannot be read, is not valid TOML, or has an invalid key or value. The message gives
            the file, line, key and reason of the first error.
    """
    path = path.absolute()
    document = _parse(path)
    try:
        return build_inventory(path, document)
    except SchemaError as problem:
        raise InventoryError(problem.message(path), hint=problem.hint) from problem


def build_inventory(path: Path, document: dict[str, Any]) -> Inventory:
    """Return the inventory that *document*, read from *path*, defines. Raise SchemaError for the first error."""
    return _Builder(path, decode(document)).build()


def _parse(path: Path) -> dict[str, Any]:
    try:
        return read_toml(path)
    except UsageError as error:
        missing = isinstance(error.__cause__, FileNotFoundError)
        create = pvefleet_step(
            "set PVEFLEET_HOSTS to an existing file, or create the file", TaskCall("cluster.discover ADDRESS")
        )
        hint = create if missing else error.advice
        raise InventoryError(error.message, hint=hint) from error


class _Builder:
    """Converts the decoded tables into inventory records and checks the relations between them."""

    def __init__(self, path: Path, table: HostsTable) -> None:
        self._path = path
        self._table = table
        self._owners: dict[str, str] = {}
        self._endpoints: dict[tuple[str, Endpoint], str] = {}

    def build(self) -> Inventory:
        if not self._table.clusters:
            raise SchemaError(("clusters",), "no cluster is defined", "add a [clusters.NAME] table with its nodes")
        gateways = tuple(self._gateway(name) for name in self._table.gateways)
        clusters = tuple(self._cluster(name, table) for name, table in self._table.clusters.items())
        defaults = [cluster.name for cluster in clusters if cluster.default]
        if len(defaults) > 1:
            reason = f"{defaults[0]} is already the default cluster"
            other = ("clusters", defaults[0], "default")
            hint = "set default = true for only one cluster"
            raise SchemaError(("clusters", defaults[1], "default"), reason, hint, other=other)
        cluster_groups = [(cluster.name, tuple(node.name for node in cluster.nodes)) for cluster in clusters]
        groups = [(name, self._group(name, members)) for name, members in self._table.groups.items()]
        known_hosts = self._file(("known_hosts",), self._table.known_hosts or "known_hosts")
        return Inventory(self._path, clusters, (*cluster_groups, *groups), gateways, known_hosts)

    def _gateway(self, name: str) -> GatewayEntry:
        table, keys = self._table.gateways[name], ("gateways", name)
        _check_name(keys, name, "gateway")
        check_value((*keys, "port"), check_port, table.port)
        endpoint = check_value((*keys, "address"), parse_endpoint, table.address, table.port)
        return GatewayEntry(name, endpoint, _user((*keys, "user"), table.user), self._identity(keys, table.identity))

    def _cluster(self, name: str, table: ClusterTable) -> ClusterEntry:
        keys = ("clusters", name)
        _check_name(keys, name, "cluster")
        check_value((*keys, "port"), check_port, SSH_PORT if table.port is None else table.port)
        _user((*keys, "user"), "root" if table.user is None else table.user)
        _uses_openssh(keys, table.transport)
        self._check_gateway((*keys, "gateway"), table.gateway)
        if not table.nodes:
            hint = f"add a [clusters.{name}.nodes.NODE] table"
            raise SchemaError((*keys, "nodes"), "the cluster has no nodes", hint)
        nodes = tuple(self._node(name, table, alias, node) for alias, node in table.nodes.items())
        by_pve_name: dict[str, str] = {}
        for node in nodes:
            other = by_pve_name.setdefault(node.pve_name, node.name)
            if other != node.name:
                reason = f"{other} has the same Proxmox VE node name: {node.pve_name}"
                other_keys = (*keys, "nodes", other)
                raise SchemaError((*keys, "nodes", node.name, "pve_name"), reason, _PVE_NAME, other=other_keys)
        pve_names = names_in_cluster([node.pve_name for node in nodes])
        nodes = tuple(replace(node, pve_name=pve_name) for node, pve_name in zip(nodes, pve_names, strict=True))
        standby = tuple(self._standby(name, source) for source in table.standby)
        policy = replace(table.policy, snapshots=table.snapshots)
        return ClusterEntry(name, table.default, nodes, policy, standby, table.read_only)

    def _standby(self, cluster: str, source: str) -> Standby:
        table, keys = self._table.clusters[cluster].standby[source], ("clusters", cluster, "standby", source)
        others = [name for name in self._table.clusters if name != cluster]
        if source not in others:
            raise SchemaError(keys, f"no other cluster is named {source!r}", name_hint(source, others, ""))
        names: list[tuple[Keys, str, re.Pattern[str]]] = [(("backups",), table.backups, STORAGE_ID)]
        names += [(("storages", pair[0]), name, STORAGE_ID) for pair in table.storages.items() for name in pair]
        names += [(("bridges", pair[0]), name, BRIDGE_NAME) for pair in table.bridges.items() for name in pair]
        for place, name, pattern in names:
            if not pattern.fullmatch(name):
                kind = "storage ID" if pattern is STORAGE_ID else "bridge name"
                raise SchemaError((*keys, *place), f"{name!r} is not a valid {kind}")
        path = "" if table.config_backup is None else self._file((*keys, "config_backup"), table.config_backup)
        return Standby(source, table.backups, tuple(table.storages.items()), tuple(table.bridges.items()), str(path))

    def _node(self, cluster: str, shared: ClusterTable, alias: str, table: NodeTable) -> NodeEntry:
        keys = ("clusters", cluster, "nodes", alias)
        _check_name(keys, alias, "node")
        if self._owners.setdefault(alias, cluster) != cluster:
            reason = f"cluster {self._owners[alias]} already has a node with this name"
            other_keys = ("clusters", self._owners[alias], "nodes", alias)
            raise SchemaError(
                keys, reason, "choose another key and set pve_name to the node's host name", other=other_keys
            )
        if alias in self._table.gateways:
            hint = "rename the node or the gateway, because SSH host keys are stored by name"
            raise SchemaError(keys, "a gateway already has this name", hint, other=("gateways", alias))
        stated_port = shared.port if table.port is None else table.port
        stated_user = shared.user if table.user is None else table.user
        port = SSH_PORT if stated_port is None else stated_port
        check_value((*keys, "port"), check_port, port)
        gateway = shared.gateway if table.gateway is None else table.gateway
        self._check_gateway((*keys, "gateway"), gateway)
        endpoints = [check_value((*keys, "address"), parse_endpoint, table.address, port)]
        endpoints += [check_value((*keys, "alternatives"), parse_endpoint, text, port) for text in table.alternatives]
        for endpoint in endpoints:
            other = self._endpoints.setdefault((gateway, endpoint), alias)
            if other != alias:
                other_keys = ("clusters", self._owners[other], "nodes", other)
                raise SchemaError(
                    keys,
                    f"{endpoint} is already the address of {other}",
                    "give each node its own address",
                    other=other_keys,
                )
        pve_name = alias if table.pve_name is None else table.pve_name
        _check_name((*keys, "pve_name"), pve_name, "node")
        openssh = None
        transport = shared.transport if table.transport is None else table.transport
        if _uses_openssh(keys, transport):
            # ssh takes whatever hosts.toml does not state from its own configuration.
            stated = parse_endpoint(table.address, stated_port or 0)
            openssh = SshDestination(stated.host, stated.port, stated_user or "", transport == INTERACTIVE_TRANSPORT)
        return NodeEntry(
            name=alias,
            pve_name=pve_name,
            cluster=cluster,
            endpoint=endpoints[0],
            alternatives=tuple(dict.fromkeys(endpoints[1:])),
            links=table.links,
            user=_user((*keys, "user"), "root" if stated_user is None else stated_user),
            identity=self._identity(keys, shared.identity if table.identity is None else table.identity),
            gateway=gateway,
            direct=table.direct,
            bmc=None if table.bmc is None else self._bmc((*keys, "bmc"), table.bmc),
            openssh=openssh,
        )

    def _bmc(self, keys: Keys, table: BmcTable) -> BmcEntry:
        kind = _BMC_TYPES.get(table.type)
        if kind is None:
            raise SchemaError((*keys, "type"), f"unknown BMC type {table.type!r}", 'use "ipmitool" or "redfish"')
        endpoint = check_value((*keys, "address"), parse_endpoint, table.address, _BMC_PORTS[kind])
        if not table.user or table.user.startswith("-"):
            raise SchemaError((*keys, "user"), f"{table.user!r} is not a valid user name")
        _check_bmc_settings(keys, table)
        if table.cafile is not None and table.fingerprint is not None:
            raise SchemaError(keys, "both cafile and fingerprint are set", "remove one of the two keys")
        if table.system is not None and not _BMC_SYSTEM.match(table.system):
            reason = f"{table.system!r} is not a valid Redfish system ID"
            raise SchemaError((*keys, "system"), reason, 'typical IDs are "1" and "Self"')
        password = table.password
        if password.kind == "file":
            password = PasswordSource("file", (str(self._file((*keys, "password", "file"), password.value[0])),))
        return BmcEntry(
            type=kind,
            endpoint=endpoint,
            user=table.user,
            password=password,
            cafile=None if table.cafile is None else self._file((*keys, "cafile"), table.cafile),
            fingerprint="" if table.fingerprint is None else _fingerprint((*keys, "fingerprint"), table.fingerprint),
            system=table.system or "",
            legacy_ciphers=bool(table.legacy_ciphers),
            privilege=(table.privilege or "").lower(),
            cipher_suite=table.cipher_suite,
            timeout_seconds=table.timeout_seconds,
        )

    def _group(self, name: str, members: tuple[str, ...]) -> tuple[str, ...]:
        keys = ("groups", name)
        _check_name(keys, name, "group")
        if name in self._table.clusters:
            reason = "a cluster already has this name, and every cluster is also a group"
            raise SchemaError(keys, reason, "rename the group", other=("clusters", name))
        if not members:
            raise SchemaError(keys, "the group is empty", "add node names, or remove the group")
        for member in members:
            if member not in self._owners:
                raise SchemaError(keys, f"node {member!r} is not defined", name_hint(member, self._owners, ""))
        return tuple(dict.fromkeys(members))

    def _check_gateway(self, keys: Keys, name: str) -> None:
        if name and name not in self._table.gateways:
            raise SchemaError(keys, f"gateway {name!r} is not defined", name_hint(name, self._table.gateways, ""))

    def _identity(self, keys: Keys, text: str | None) -> Path | None:
        return None if text is None else self._file((*keys, "identity"), text)

    def _file(self, keys: Keys, text: str) -> Path:
        if not text:
            raise SchemaError(keys, "must not be empty", "give a file name, or remove the key")
        try:
            return self._path.parent / Path(text).expanduser()
        except RuntimeError as error:
            raise SchemaError(keys, f"cannot expand {text.split('/')[0]}: no such home directory") from error


def _check_name(keys: Keys, name: str, kind: str) -> None:
    if not _NAME.match(name):
        reason = f"{name!r} is not a valid {kind} name"
        raise SchemaError(keys, reason, "use only letters, digits, dots, hyphens and underscores")


def _check_bmc_settings(keys: Keys, table: BmcTable) -> None:
    is_redfish = table.type == "redfish"
    for name in ("privilege", "cipher_suite") if is_redfish else ("cafile", "fingerprint", "system", "legacy_ciphers"):
        if getattr(table, name) is not None:
            reason = f"only valid for {'an IPMI' if is_redfish else 'a Redfish'} BMC"
            raise SchemaError((*keys, name), reason, "remove the key")
    if table.privilege is not None and table.privilege.lower() not in _IPMI_PRIVILEGES:
        reason = f"unknown IPMI privilege level {table.privilege!r}"
        raise SchemaError((*keys, "privilege"), reason, 'use "user", "operator" or "administrator"')
    if table.cipher_suite is not None and table.cipher_suite not in _IPMI_CIPHER_SUITES:
        raise SchemaError((*keys, "cipher_suite"), "must be between 1 and 17", "most BMCs support 3 or 17")
    if table.timeout_seconds is not None and not 1 <= table.timeout_seconds <= _MAX_BMC_SECONDS:
        raise SchemaError((*keys, "timeout_seconds"), f"must be between 1 and {_MAX_BMC_SECONDS}")


def _uses_openssh(keys: Keys, transport: str) -> bool:
    if transport not in ("fabric", "openssh", INTERACTIVE_TRANSPORT):
        hint = f'use "fabric", "openssh" or "{INTERACTIVE_TRANSPORT}"'
        raise SchemaError((*keys, "transport"), f"unknown transport {transport!r}", hint)
    return transport != "fabric"


def _user(keys: Keys, user: str) -> str:
    if not user or user != user.strip() or "@" in user:
        raise SchemaError(keys, f"{user!r} is not a valid user name")
    return user


def _fingerprint(keys: Keys, text: str) -> str:
    match = _FINGERPRINT.match(text)
    if match is None:
        hint = "use the 64 hex digits printed by openssl x509 -fingerprint -sha256"
        raise SchemaError(keys, "not a valid SHA-256 certificate fingerprint", hint)
    return match[1].replace(":", "").lower()
