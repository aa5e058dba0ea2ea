"""The report of ``cluster.wizard``: the answers, the checklist, and the stages with their outcomes."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.core.report import LinkAddress
from pvefleet.features.wizards.report import Result


@dataclass(frozen=True, slots=True)
class Answers:
    """The answers to the wizard's questions. An answers file has these keys.

    Attributes:
        nodes: the nodes that should be in the cluster, by their names in hosts.toml. Members may be included.
        first: the node on which to create the cluster if there is none yet. Only this node may have guests.
        qdevice: the address of the QDevice server; empty for none.
        links: the number of corosync links; 0 uses as many as hosts.toml lists for the nodes.
        addresses: link addresses that differ from hosts.toml, each as ``NODE:LINK=IP``.
    """

    nodes: tuple[str, ...]
    first: str = ""
    qdevice: str = ""
    links: int = 0
    addresses: tuple[str, ...] = ()


class Topic(StrEnum):
    """The items of the checklist."""

    VERSIONS = "versions"
    NAMES = "names"
    CLOCKS = "clocks"
    ADDRESSES = "addresses"
    LINKS = "links"
    PORTS = "ports"
    NETWORK = "network"
    GUESTS = "guests"
    LEFTOVERS = "leftovers"


@dataclass(frozen=True, slots=True)
class Point:
    """One item of the checklist.

    Attributes:
        topic: what was checked.
        well: whether the check passed.
    """

    topic: Topic
    well: bool


@dataclass(frozen=True, slots=True)
class NodeLinks:
    """One node of the planned cluster.

    Attributes:
        node: the node's name in hosts.toml.
        addresses: the node's current or planned addresses on the corosync links.
    """

    node: str
    addresses: tuple[LinkAddress, ...]


class StageKind(StrEnum):
    """What a stage does."""

    CREATE = "create"
    JOIN = "join"
    QDEVICE = "qdevice"


@dataclass(frozen=True, slots=True)
class Stage:
    """One command that the wizard runs.

    Attributes:
        kind: what the command does.
        nodes: the nodes that it acts on.
        command: the equivalent command line.
        host: the QDevice server, or empty.
        addresses: the values of ``--address``.
        redo_qdevice: whether the join removes the QDevice and sets it up again.
    """

    kind: StageKind
    nodes: tuple[str, ...]
    command: str
    host: str = ""
    addresses: tuple[str, ...] = ()
    redo_qdevice: bool = False


@dataclass(frozen=True, slots=True)
class StageResult(Result):
    """The outcome of one stage, with the id of its *run* and *why* it stopped. Each is empty if it does not apply."""

    stage: Stage


@dataclass(frozen=True, slots=True)
class WizardReport:
    """The checks, answers and stages of ``cluster.wizard``.

    Attributes:
        cluster: the cluster's name in hosts.toml.
        language: the language of the questions and tables.
        answers: the answers from the file or from the prompts.
        checklist: the conditions that must hold before the first stage.
        links: the corosync link addresses of all nodes afterwards, including current members.
        stages: the stages in order; empty if all nodes are already in the cluster.
        findings: the results of the pre-checks, most severe first.
        refusals: the findings that block the plan, as ``CODE:SUBJECT``.
        exit_code: 0 done or planned; 3 refused, nothing changed; 20 or 21 a stage stopped midway.
    """

    cluster: str
    language: str
    answers: Answers
    checklist: tuple[Point, ...]
    links: tuple[NodeLinks, ...]
    stages: tuple[StageResult, ...]
    findings: tuple[Finding, ...]
    refusals: tuple[str, ...]
    exit_code: ExitCode
