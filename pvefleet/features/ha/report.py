"""The reports of ``ha.status``, ``ha.rules`` and ``ha.groups``."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.report import ClusterReport, QuorumRow
from pvefleet.model.ha.rule_kinds import NodePriority, RuleKind


class HaState(StrEnum):
    """The overall state of HA."""

    NEVER_USED = "never-used"
    """There are no HA resources, and there never were any."""
    IDLE = "idle"
    """There are no HA resources any more, and no watchdog is armed."""
    ARMED = "armed"
    """There are HA resources. A node that runs any of them fences itself if it loses quorum."""
    DISARMING = "disarming"
    DISARMED = "disarmed"
    """HA is temporarily disabled: no resource is recovered, and no node fences itself."""
    UNKNOWN = "unknown"
    """The HA files could not be read on any node."""


class ManagerState(StrEnum):
    """The state of the CRM master, judged by its last status update."""

    ACTIVE = "active"
    IDLE = "idle"
    """There are no HA resources, so the CRM does not need to update its status."""
    SILENT = "silent"
    """The last status update is too old: the CRM has crashed, was stopped, or has no quorum."""
    NONE = "none"
    """There is no master."""
    UNKNOWN = "unknown"
    """The file manager_status could not be read on any node."""


class Compliance(StrEnum):
    """How well a guest's placement complies with a rule or group. pvefleet computes this; Proxmox VE does not."""

    SATISFIED = "satisfied"
    BEST_EFFORT = "best-effort"
    """The guest is on an allowed node, but not on a preferred one."""
    VIOLATED = "violated"
    """The guest is on a node that the rule forbids."""
    NOT_RUNNING = "not-running"
    """The rule has no effect, because none of its guests is running."""
    IGNORED = "ignored"
    """The CRM does not apply the rule."""
    DISABLED = "disabled"
    """The operator has disabled the rule."""
    UNKNOWN = "unknown"
    """The guest's node is unknown."""


class Maintenance(StrEnum):
    """The stage of a node's HA maintenance mode."""

    NO = "no"
    REQUESTED = "requested"
    """Maintenance was requested, but the node's LRM has not entered it yet."""
    DRAINING = "draining"
    """The LRM is in maintenance mode, but HA resources remain on the node or its watchdog is still armed."""
    DRAINED = "drained"
    """No HA resource remains and the watchdog is closed, so the node cannot fence itself."""
    LEAVING = "leaving"


@dataclass(frozen=True, slots=True)
class Placement:
    """The compliance of one guest with one rule or group.

    Attributes:
        name: the name of the rule or group.
        kind: see :class:`RuleKind`.
        verdict: see :class:`Compliance`.
        reason: the explanation, unless the rule is simply satisfied.
    """

    name: str
    kind: RuleKind
    verdict: Compliance
    reason: str


@dataclass(frozen=True, slots=True)
class HaServiceRow:
    """An HA resource.

    Attributes:
        sid: the resource ID, such as ``vm:100``.
        type: ``vm`` or ``ct``.
        vmid: the guest's ID.
        state: the state as ``ha-manager status`` shows it.
        crm_state: the state in the manager status; None if the CRM does not know the resource.
        node: the guest's node according to the CRM, or else to its configuration file; None if it does not exist.
        target: the node to which the guest is moving.
        requested: the requested state; None if the resource is no longer configured.
        verdict: the worst verdict in ``placements``; None if no rule or group applies to the resource.
        placements: one entry for each rule and group that applies.
        max_restart, max_relocate: how often a failed start is retried on the same node and on other nodes.
        failback: whether the resource migrates back to a node with a higher priority.
        moving_seconds: how long its migration has been running; None if no migration was found.
        comment: always empty. ``ha-manager config`` prints the operator's comment.
    """

    sid: str
    type: str
    vmid: int | None
    state: str
    crm_state: str | None
    node: str | None
    target: str | None
    requested: str | None
    verdict: Compliance | None
    placements: tuple[Placement, ...]
    max_restart: int | None
    max_relocate: int | None
    failback: bool | None
    moving_seconds: float | None
    comment: str


@dataclass(frozen=True, slots=True)
class HaNodeRow:
    """The HA state of a node.

    Attributes:
        name: the node's name.
        state: ``online``, ``maintenance``, ``unknown``, ``fence`` or ``gone``; None if the CRM reports no state.
        agent: a summary of the LRM's state, in one or two words.
        agent_state, agent_mode: the state and mode that the LRM reports.
        agent_age_seconds: the age of the LRM's last status update, by the node's own clock if the node was read.
        maintenance: see :class:`Maintenance`; None if unknown.
        services: the number of HA resources on the node.
        active: the number of active HA resources, including those that are moving to the node.
        watchdog_armed: whether the watchdog marker shows an armed watchdog; None if the node was not read.
        watchdog_driver: the kernel's name for the watchdog device.
        crm, lrm, watchdog_mux: the systemd states of these services.
    """

    name: str
    state: str | None
    agent: str | None
    agent_state: str | None
    agent_mode: str | None
    agent_age_seconds: float | None
    maintenance: Maintenance | None
    services: int | None
    active: int | None
    watchdog_armed: bool | None
    watchdog_driver: str | None
    crm: str | None
    lrm: str | None
    watchdog_mux: str | None


@dataclass(frozen=True, slots=True)
class HaRuleRow:
    """An HA rule.

    Attributes:
        name: the rule's name.
        kind: see :class:`RuleKind`.
        type: the type as written in rules.cfg.
        affinity: ``positive`` or ``negative``; None if the rule has no affinity.
        strict: whether a node affinity rule restricts its resources to its nodes. None for a resource affinity rule,
            which is always strict.
        nodes: the nodes of a node affinity rule.
        resources: the resources that the rule lists.
        verdict: the worst verdict among the rule's resources.
        reasons: the explanations of the verdict.
        comment: the operator's comment; empty in ``ha.status``.
    """

    name: str
    kind: RuleKind
    type: str
    affinity: str | None
    strict: bool | None
    nodes: tuple[NodePriority, ...]
    resources: tuple[str, ...]
    verdict: Compliance
    reasons: tuple[str, ...]
    comment: str


@dataclass(frozen=True, slots=True)
class HaGroupRow:
    """An HA group. Groups exist up to Proxmox VE 8, and afterwards until they are migrated to rules.

    Attributes:
        name: the group's name.
        nodes: the nodes and their priorities.
        restricted: whether the group's resources may run only on its nodes.
        nofailback: whether the resources stay where they are when a node with a higher priority returns.
        resources: the resources that are assigned to the group.
        verdict: the worst verdict among the group's resources.
        reasons: the explanations of the verdict.
        comment: the operator's comment; empty in ``ha.status``.
    """

    name: str
    nodes: tuple[NodePriority, ...]
    restricted: bool
    nofailback: bool
    resources: tuple[str, ...]
    verdict: Compliance
    reasons: tuple[str, ...]
    comment: str


@dataclass(frozen=True, slots=True)
class FailoverRow:
    """A recovery by HA: its time (UTC, ISO 8601), the resource, and the source and target nodes."""

    at: str
    sid: str
    source: str
    target: str


@dataclass(frozen=True, slots=True)
class HaManagerRow:
    """The CRM master.

    Attributes:
        node: the current master, or else the last one.
        state: see :class:`ManagerState`.
        age_seconds: the age of the last status update, by the master's own clock if that node was read.
        commands_waiting: the number of queued CRM commands; None if the queue was not read.
        shutdown_policy: what HA does with resources when their node shuts down.
        scheduling: the scheduler mode by which the CRM selects nodes.
        seen_by: the node from which the HA files were read; empty if they were not read.
    """

    node: str | None
    state: ManagerState
    age_seconds: float | None
    commands_waiting: int | None
    shutdown_policy: str | None
    scheduling: str | None
    seen_by: str


@dataclass(frozen=True, slots=True)
class StateCount:
    """The number of HA resources in one state."""

    state: str
    count: int


@dataclass(frozen=True, slots=True)
class HaSummary:
    """A one-line summary of HA.

    Attributes:
        state: see :class:`HaState`.
        disarm_mode: ``freeze`` or ``ignore`` while HA is disarmed.
        manager: the master node.
        manager_state: see :class:`ManagerState`.
        manager_age_seconds: the age of the master's last status update.
        services: the number of HA resources; None if they were not read.
        states: the number of resources in each state, the most frequent state first.
        violated: the number of resources whose placement violates a rule.
    """

    state: HaState
    disarm_mode: str | None
    manager: str | None
    manager_state: ManagerState
    manager_age_seconds: float | None
    services: int | None
    states: tuple[StateCount, ...]
    violated: int | None


@dataclass(frozen=True, slots=True)
class HaReport(ClusterReport):
    """The report of ``ha.status``.

    Attributes:
        quorum: the same as in ``cluster.status``.
        summary: a one-line summary of HA.
        manager: the CRM master.
        last_failover: the last recovery in the CRM journals; None if they contain none.
        failovers_seen: the nodes whose journals were searched for recoveries; empty if only failed attempts were found.
        groups, services, rules, nodes: one row for each group, HA resource, rule and node.
    """

    scope = "HA"

    quorum: QuorumRow
    summary: HaSummary
    manager: HaManagerRow
    last_failover: FailoverRow | None
    failovers_seen: tuple[str, ...]
    groups: tuple[HaGroupRow, ...]
    services: tuple[HaServiceRow, ...]
    rules: tuple[HaRuleRow, ...]
    nodes: tuple[HaNodeRow, ...]


@dataclass(frozen=True, slots=True)
class HaRulesReport(ClusterReport):
    """The report of ``ha.rules``: each rule with its verdict for each resource, and the findings about rules."""

    scope = "HA rules"

    seen_by: str
    rules: tuple[HaRuleRow, ...]
    services: tuple[HaServiceRow, ...]


@dataclass(frozen=True, slots=True)
class HaGroupsReport(ClusterReport):
    """The report of ``ha.groups``: each group with its verdict for each resource, and the findings about groups.

    Attributes:
        migrated: whether the cluster uses rules instead of groups; None if unknown.
    """

    scope = "HA groups"

    seen_by: str
    migrated: bool | None
    groups: tuple[HaGroupRow, ...]
    services: tuple[HaServiceRow, ...]
