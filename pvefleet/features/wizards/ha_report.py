"""The report of ``ha.wizard``: the answers, the simulated node failures, and the stages with their outcomes."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.stored_names import NOT_STORED
from pvefleet.features.wizards.report import Result


@dataclass(frozen=True, slots=True)
class HaAnswers:
    """The answers to the wizard's questions. An answers file has these keys.

    Attributes:
        guests: a selector for the guests that HA should manage: ``104,105,web*,@tag-prod``.
        start: whether to start the guests that are stopped.
        restarts: how often HA retries a failed start on the same node.
        prefer: the preferred nodes, best first: ``pve03,pve01`` for all guests, or ``104,105=pve03`` for some.
        together, apart: sets of guests that must run on the same node, or on different nodes, each as ``104,105``.
        shutdown: the HA shutdown policy; empty keeps the current policy.
        restrict_to_replicas: the guests that HA may run only on nodes that have their disks or replicas; empty: none.
    """

    guests: str
    start: bool = False
    restarts: int = 1
    prefer: tuple[str, ...] = ()
    together: tuple[str, ...] = ()
    apart: tuple[str, ...] = ()
    shutdown: str = ""
    restrict_to_replicas: str = ""


class Practice(StrEnum):
    """What a cluster should have before its guests rely on HA."""

    VOTES = "votes"
    LINKS = "links"
    WATCHDOGS = "watchdogs"
    DISKS = "disks"
    ROOM = "room"
    RULES = "rules"


@dataclass(frozen=True, slots=True)
class PracticePoint:
    """One item of the checklist, and whether it has passed."""

    practice: Practice
    well: bool


@dataclass(frozen=True, slots=True)
class NodeLoss:
    """The estimated outcome for the HA resources if one node fails.

    Attributes:
        restarted: the guests that are recovered on other nodes, each as ``GUEST -> NODE``.
        down: the guests that stay down, each as ``GUEST: reason``.
    """

    node: str
    restarted: tuple[str, ...]
    down: tuple[str, ...]
    reasons: tuple[tuple[str, str], ...] = field(default=(), metadata=NOT_STORED)
    """The same as *down*, as pairs of a guest and its reason."""


class HaStageKind(StrEnum):
    """What a stage does."""

    ADD = "add"
    TOGETHER = "together"
    APART = "apart"
    PREFER = "prefer"
    REPLICAS = "replicas"


@dataclass(frozen=True, slots=True)
class HaStage:
    """One command that the wizard runs.

    Attributes:
        kind: what the command does.
        task: ``ha.add``, ``ha.add-rule`` or ``ha.add-group``.
        name: the name of the rule or group; empty for ``ha.add``.
        options: the command's options as name and value; an empty value is a flag.
        command: the equivalent command line.
    """

    kind: HaStageKind
    task: str
    name: str
    options: tuple[tuple[str, str], ...]
    command: str


@dataclass(frozen=True, slots=True)
class HaStageResult(Result):
    """The outcome of one stage, with the id of its *run* and *why* it stopped. Each is empty if it does not apply."""

    stage: HaStage


@dataclass(frozen=True, slots=True)
class HaWizardReport:
    """The checks, answers and stages of ``ha.wizard``.

    Attributes:
        cluster: the cluster's name in hosts.toml.
        language: the language of the questions and tables.
        answers: the answers from the file or from the prompts.
        practices: the checklist of what HA needs from the cluster.
        losses: for each node, what would happen if it failed after the changes.
        stages: the stages in order; empty if everything is already configured.
        by_hand: commands that the operator must run on a node, because pvefleet has no command for them.
        findings: the results of the pre-checks, most severe first.
        refusals: the findings that block the plan, as ``CODE:SUBJECT``.
        exit_code: 0 done or planned; 3 refused, nothing changed; 20 or 21 a stage stopped midway.
        starts: the stopped guests that HA starts once they are added.
        moves: the guests that HA moves because of the new rules, ``GUEST -> NODE`` each.
        without_bmc: the nodes that have no BMC in hosts.toml.
    """

    cluster: str
    language: str
    answers: HaAnswers
    practices: tuple[PracticePoint, ...]
    losses: tuple[NodeLoss, ...]
    stages: tuple[HaStageResult, ...]
    by_hand: tuple[str, ...]
    findings: tuple[Finding, ...]
    refusals: tuple[str, ...]
    exit_code: ExitCode
    starts: tuple[str, ...] = ()
    moves: tuple[str, ...] = ()
    without_bmc: tuple[str, ...] = ()
