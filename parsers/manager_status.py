"""``/etc/pve/ha/manager_status``: the CRM master's latest decisions. Readable without quorum, but stale in that case.

The master writes the file every ten seconds. A timestamp older than 30 s means that no CRM is active. In a cluster that
never had an HA resource, the file is empty or ``{}``.

Schema::

    {"master_node": string or null, "timestamp": integer or null, "node_status": [[string, string]],
     "maintenance_requested": [string],
     "services": [{"sid": string, "state": string, "node": string, "uid": string or null, "target": string or null,
                   "running": boolean, "failed_nodes": [string], "maintenance_node": string or null,
                   "extra": [[string, string]]}],
     "disarm": {"mode": string, "state": string} or null, "extra": [[string, string]]}
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers._json import JsonObject, read_object
from parsers._shape import Info, jc_parser

NAME = "manager_status"
info = Info("`/etc/pve/ha/manager_status` file parser", ("file",), ("cat /etc/pve/ha/manager_status",))

_TOP = frozenset({"master_node", "timestamp", "node_status", "node_request", "service_status", "disarm"})
_SERVICE = frozenset({"state", "node", "uid", "target", "running", "failed_nodes", "maintenance_node"})


@dataclass(frozen=True, slots=True)
class ServiceStatus:
    """The CRM's state for one HA resource.

    Attributes:
        sid: ``vm:100`` or ``ct:101``.
        state: the CRM's internal state: ``started``, ``request_stop``, ``fence``, ``recovery``, ``freeze``, ``error`` …
        node: the node that has the resource.
        uid: the ID of the command for that node's LRM. ``lrm_status`` has the result under the same ID.
        target: the destination node, while the resource is being moved.
        running: whether the node reported that the resource is running.
        failed_nodes: the nodes on which the resource failed to start.
        maintenance_node: the node to which the resource returns when that node's maintenance ends.
        extra: keys that this parser does not know.
    """

    sid: str
    state: str
    node: str
    uid: str | None
    target: str | None
    running: bool
    failed_nodes: tuple[str, ...]
    maintenance_node: str | None
    extra: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Disarm:
    """HA is disarmed or being disarmed. ``mode`` is freeze or ignore, and ``state`` is disarming or disarmed."""

    mode: str
    state: str


@dataclass(frozen=True, slots=True)
class ManagerStatus:
    """The status of the CRM master.

    Attributes:
        master_node: the node of the current or most recent master.
        timestamp: the master's last round, in seconds since the epoch by its node's clock.
        node_status: each node with its state: ``online``, ``maintenance``, ``unknown``, ``fence`` or ``gone``.
        maintenance_requested: the nodes for which an operator requested maintenance.
        services: the HA resources that the CRM has processed.
        disarm: None while HA is armed.
        extra: keys that this parser does not know.
    """

    master_node: str | None
    timestamp: int | None
    node_status: tuple[tuple[str, str], ...]
    maintenance_requested: tuple[str, ...]
    services: tuple[ServiceStatus, ...]
    disarm: Disarm | None
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> ManagerStatus:
    """Read manager_status. An empty file means that HA was never used, so check the exit status first.

    Raises:
        ParseError: not JSON, or a required key is missing.
    """
    if text == "":
        return ManagerStatus(None, None, (), (), (), None)
    return build(read_object(NAME, text, NAME))


def build(top: JsonObject) -> ManagerStatus:
    """Return the record of *top*, which is the contents of manager_status.

    Raises:
        ParseError: a required key is missing or malformed.
    """
    if top.values:
        top.required("node_status")
        top.required("service_status")
    nodes = top.mapping("node_status", optional=True)
    requests = top.mapping("node_request", optional=True)
    services = top.mapping("service_status", optional=True)
    return ManagerStatus(
        master_node=top.text("master_node") if "master_node" in top else None,
        timestamp=top.integer("timestamp") if "timestamp" in top else None,
        node_status=tuple((node, nodes.text(node)) for node in sorted(nodes.values)),
        maintenance_requested=tuple(node for node in sorted(requests.values) if _is_requested(requests, node)),
        services=tuple(_service(sid, services.mapping(sid, f"service {sid!r}")) for sid in sorted(services.values)),
        disarm=_disarm(top.mapping("disarm")) if "disarm" in top else None,
        extra=top.extra(_TOP),
    )


def _is_requested(requests: JsonObject, node: str) -> bool:
    request = requests.mapping(node, f"request for {node!r}")
    return "maintenance" in request and request.flag("maintenance")


def _disarm(disarm: JsonObject) -> Disarm:
    return Disarm(disarm.text("mode"), disarm.text("state"))


def _service(sid: str, service: JsonObject) -> ServiceStatus:
    failed = service.sequence("failed_nodes") if service.values.get("failed_nodes") else []
    if not all(isinstance(node, str) for node in failed):
        raise service.document.error(f"'failed_nodes' of {service.what} must contain only names")
    return ServiceStatus(
        sid=sid,
        state=service.text("state"),
        node=service.text("node"),
        uid=service.optional_text("uid"),
        target=service.optional_text("target"),
        running=service.is_set("running") and service.flag("running"),
        failed_nodes=tuple(failed),
        maintenance_node=service.optional_text("maintenance_node"),
        extra=service.extra(_SERVICE),
    )


parse = jc_parser(read)
