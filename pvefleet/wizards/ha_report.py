"""``ha.wizard``: what was answered, what would happen then, what is to be done, and what became of it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.wizards.report import Result


@dataclass(frozen=True, slots=True)
class HaAnswers:
    """What the wizard has to know; a file of answers has these keys.

    Attributes:
        guests: those that are to be under HA: ``104,105,web*,@tag-prod``.
        start: are those that are off to be started?
        restarts: so many more tries to start one on its node.
        prefer: where they are to be, the best node first: ``pve03,pve01`` for all, ``104,105=pve03`` for some.
        together, apart: guests that are to be on one node, or on different ones: ``104,105`` each.
        shutdown: what becomes of a node's guests when it is shut down or rebooted; empty: as it is.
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
    """One of them, and whether nothing speaks against it."""

    practice: Practice
    well: bool


@dataclass(frozen=True, slots=True)
class NodeLoss:
    """What would become of the guests under HA if one node were lost: an estimate.

    Attributes:
        restarted: those that are started on other nodes, ``GUEST -> NODE`` each.
        down: those that stay down, ``GUEST: why`` each.
    """

    node: str
    restarted: tuple[str, ...]
    down: tuple[str, ...]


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
        kind: what it does.
        task: ``ha.add``, ``ha.add-rule`` or ``ha.add-group``.
        name: of the rule or group; empty for ``ha.add``.
        options: its options, in the words of the command line; an empty value is a flag.
        command: what an operator would type for it.
    """

    kind: HaStageKind
    task: str
    name: str
    options: tuple[tuple[str, str], ...]
    command: str


@dataclass(frozen=True, slots=True)
class HaStageResult(Result):
    """What became of one stage: of the *run* it was, and *why* it stopped; empty where there is none."""

    stage: HaStage


@dataclass(frozen=True, slots=True)
class HaWizardReport:
    """What the wizard found, was told and did.

    Attributes:
        cluster: its name in hosts.toml.
        language: of the tables and questions.
        answers: as given or as typed.
        practices: what HA needs of the cluster.
        losses: what would happen afterwards if each node were lost.
        stages: in order; empty where all is so already.
        by_hand: what is left to type on a node, as no task does it.
        findings: what speaks against it, the worst first.
        refusals: those of them that stand in the way, by ``CODE:SUBJECT``.
        exit_code: 0 done or planned; 3 refused, nothing changed; 20 or 21 a stage broke off.
        starts: the stopped guests that HA starts once they are added.
        moves: the guests that HA moves because of the new rules, ``GUEST -> NODE`` each.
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
