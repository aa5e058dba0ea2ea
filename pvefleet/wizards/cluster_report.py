"""``cluster.wizard``: what was answered, what is to be done in which order, and what became of it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from pvefleet.cluster.status import LinkAddress
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.wizards.report import Result


@dataclass(frozen=True, slots=True)
class Answers:
    """What the wizard has to know; a file of answers has these keys.

    Attributes:
        nodes: who is to be in the cluster, by the names in hosts.toml; members may be named.
        first: the node that begins it, where there is no cluster yet; it alone may have guests.
        qdevice: address of the machine that gives the odd vote; empty for none.
        links: on how many networks the nodes talk to one another; 0: on as many as hosts.toml has links for them.
        addresses: ``NODE:LINK=IP`` each, where it is not what hosts.toml says.
    """

    nodes: tuple[str, ...]
    first: str = ""
    qdevice: str = ""
    links: int = 0
    addresses: tuple[str, ...] = ()


class Topic(StrEnum):
    """The points of the checklist."""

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
    """One point of the checklist.

    Attributes:
        topic: what was looked at.
        well: does nothing speak against it?
    """

    topic: Topic
    well: bool


@dataclass(frozen=True, slots=True)
class NodeLinks:
    """One node of the cluster that is to be.

    Attributes:
        node: its name in hosts.toml.
        addresses: on corosync's links, those that it has or is to have.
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
        kind: what it does.
        nodes: on which nodes.
        command: what an operator would type for it.
        host: the machine of the QDevice, or empty.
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
    """What became of one stage: of the *run* it was, and *why* it stopped; empty where there is none."""

    stage: Stage


@dataclass(frozen=True, slots=True)
class WizardReport:
    """What the wizard found, was told and did.

    Attributes:
        cluster: its name in hosts.toml.
        language: of the tables and questions.
        answers: as given or as typed.
        checklist: what has to be well before.
        links: over which addresses the nodes talk to one another then, members included.
        stages: in order; empty where everybody is in the cluster already.
        findings: what speaks against it, the worst first.
        refusals: those of them that stand in the way, by ``CODE:SUBJECT``.
        exit_code: 0 done or planned; 3 refused, nothing changed; 20 or 21 a stage broke off.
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
