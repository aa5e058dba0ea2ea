"""Cases for the findings about nodes, quorum, corosync, pmxcfs and open runs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from pvefleet.core.errors import ProcessingFailure, UnreachableReason
from pvefleet.core.finding import Finding
from pvefleet.engine.journal import Entry
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.observation import NOT_KEPT
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.features.agent.alerts.stopped_runbooks import RunbookCopy, stopped_runbook_findings
from pvefleet.features.corosync.compare import compare_report
from pvefleet.features.corosync.sources.database import DATABASE
from pvefleet.features.status.check import check_report
from pvefleet.features.status.reports import status_report
from pvefleet.features.status.sources.recent_boot_tasks import TASKS_AFTER_RECENT_BOOT
from pvefleet.model.cluster import reconcile
from tests.core.findings.cases.case import Case, Fault
from tests.core.findings.cases.common import check_findings, open_run, pve02_answers, set_on_pve02, three_nodes
from tests.support.in_memory.node import NOW, WorldNode
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.interfaces import set_link_interfaces
from tests.support.power_loss import lose_power
from tests.support.reinstalled_node import reinstall, separate, with_guests_on_pve02


def status_findings(world: World) -> Sequence[Finding]:
    return status_report(world.facts()).findings


def incomplete_recording_findings(world: World) -> Sequence[Finding]:
    """Return the status findings for a recording that lacks the sources in ``world.not_kept``."""
    (node, *others), omitted = (poll := world.poll()).outcomes, getattr(world, "not_kept", ())
    kept = {name: answer for name, answer in node.value.answers.by_name.items() if name not in omitted}
    reading = replace(node.value, answers=replace(node.value.answers, by_name=kept, missing=NOT_KEPT))
    return status_report(reconcile(replace(poll, outcomes=(replace(node, value=reading), *others)))).findings


def status_findings_with_internal_error(world: World) -> Sequence[Finding]:
    facts = world.facts()
    nodes = (replace(node, error=node.error and ProcessingFailure(node.name, "ValueError")) for node in facts.nodes)
    return status_report(replace(facts, nodes=tuple(nodes))).findings


def runbook_alert_findings(world: World) -> Sequence[Finding]:
    last = Entry(1, 5, "2026-11-21T03:21:04Z", "", "stuck" if world["pve02"].truncates_output else "done")
    return list(
        stopped_runbook_findings([RunbookCopy("run", "lost-node", "ops@desk", 5, last, 60)], has_open_run=False)
    )


def open_run_findings(world: World) -> Sequence[Finding]:
    return status_report(world.facts(RUNS)).findings


def link_check_findings(world: World) -> Sequence[Finding]:
    return check_report(world.facts(GUESTS, GUEST_CONFIGS, PREFLIGHT)).findings


def compare_findings(world: World) -> Sequence[Finding]:
    return compare_report(world.facts(DATABASE)).findings


def two_nodes_with_qdevice() -> World:
    world = World(2)
    world.device = QDeviceModel()
    return world


def four_nodes_with_qdevice() -> World:
    world = World(4)
    world.device = QDeviceModel()
    return world


def with_bridges() -> World:
    world = World(3)
    world.vm(100, "pve01", "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\nnet1: virtio=BC:24:11:00:00:02,bridge=vmbr1\n")
    set_link_interfaces(world, "vmbr0", "ens19")
    return world


def pve02_unreachable(reason: UnreachableReason) -> Fault:
    return lambda world: setattr(world["pve02"], "unreachable", reason)


def set_qdevice(**states: Any) -> Fault:
    return lambda world: setattr(world, "device", QDeviceModel(**states))


def remove_qdevice(world: World) -> None:
    world.device = None


def kill_all_nodes(world: World) -> None:
    for name in world.nodes:
        world.kill(name)


def kill_pve02_and_pve03(world: World) -> None:
    world.kill("pve02")
    world.kill("pve03")


def lower_expected_votes(world: World) -> None:
    world.kill("pve03")
    world.expected = 2


def split_brain(world: World) -> None:
    world["pve02"].partition = 1
    world.expected = 1


def outdated_ring_id(world: World) -> None:
    code, text, error = world.answer("pve02", "quorum")
    older = str(text).replace("Ring ID:          1.d", "Ring ID:          1.9")
    world["pve02"].overrides["quorum"] = (code, older, error)


def sshd_and_corosync_stopped(world: World) -> None:
    world["pve02"].unreachable, world["pve02"].corosync = UnreachableReason.REFUSED, "stopped"


def just_booted(world: World) -> None:
    world["pve02"].partition, world["pve02"].uptime = 1, 30.0


def config_not_reloaded(world: World) -> None:
    for node in world.nodes.values():
        node.config_version = 2


def config_of_another_cluster(world: World) -> None:
    other = World(3, name="other")
    for source in ("conf-local", "conf-cluster"):
        world["pve02"].overrides[source] = other.answer("pve02", source)  # type: ignore[assignment]


def shorten_nodelist(world: World) -> None:
    smaller = World(2)
    for node in world.nodes.values():
        for source in ("conf-local", "conf-cluster"):
            node.overrides[source] = smaller.answer("pve01", source)  # type: ignore[assignment]


def boot_removed_node(world: World) -> None:
    """Boot pve03 with its old configuration after the other nodes have removed it from the nodelist."""
    world["pve03"].partition = 1
    own = ("conf-local", "conf-cluster", "quorum", "links", "reach", "members")
    old = {source: world.answer("pve03", source) for source in own}
    world.standalone_nodes.add("pve03")
    for node in world.nodelist:
        node.config_version = node.file_version = node.record_version = 4
    world["pve03"].overrides |= old  # type: ignore[arg-type]


def add_33rd_node(world: World) -> None:
    world.nodes["pve33"] = WorldNode("pve33", 33)
    world.listed.append("pve33")


def slow_timers(world: World) -> None:
    text = str(world.answer("pve01", "cmap")[1])
    slow = "runtime.config.totem.token (u32) = 20000\nruntime.config.totem.consensus (u32) = 24000\n"
    world["pve01"].overrides["cmap"] = (0, text + slow, "")


def knet_statistics(latency: int, mtu: int) -> Fault:
    rows = (("connected", "u8", 1), ("down_count", "u32", 1), ("enabled", "u8", 1), ("latency_ave", "u32", latency))
    all_rows = (*rows, ("latency_max", "u32", 2 * latency), ("mtu", "u32", mtu))
    return pve02_answers(
        "knet", "".join(f"stats.knet.node1.link0.{key} ({kind}) = {value}\n" for key, kind, value in all_rows)
    )


def diverged_databases(majority_version: int, pve02_version: int) -> Fault:
    """Isolate pve02, and let both partitions write to /etc/pve up to the given versions."""

    def diverge(world: World) -> None:
        world["pve02"].partition = 1
        for node in world.nodes.values():
            path, version = ("minority", pve02_version) if node.name == "pve02" else ("majority", majority_version)
            node.database_entries = [(path, version, int(NOW))]

    return diverge


def overloaded(world: World) -> None:
    world["pve02"].load = "2 37.77 36 99.10 0.00"
    world["pve02"].delays = {"pmxcfs": 999.0}


def check_findings_after_boot(world: World) -> Sequence[Finding]:
    return check_report(world.facts(TASKS_AFTER_RECENT_BOOT)).findings


CASES = (
    Case("NOD-E-0001", status_findings, three_nodes, lambda world: world.kill("pve02")),
    Case("NOD-W-0002", status_findings, three_nodes, pve02_unreachable(UnreachableReason.TIMEOUT)),
    Case("NOD-E-0003", status_findings, three_nodes, pve02_unreachable(UnreachableReason.HOST_KEY_CHANGED)),
    Case("NOD-W-0004", status_findings, three_nodes, pve02_unreachable(UnreachableReason.HOST_KEY_UNKNOWN)),
    Case("NOD-W-0005", status_findings, three_nodes, pve02_unreachable(UnreachableReason.AUTH_REJECTED)),
    Case("NOD-W-0006", status_findings, three_nodes, pve02_unreachable(UnreachableReason.AUTH_TIMEOUT)),
    Case("NOD-W-0007", status_findings, three_nodes, pve02_unreachable(UnreachableReason.KEY_FILE)),
    Case("NOD-W-0008", status_findings, three_nodes, pve02_unreachable(UnreachableReason.GATEWAY)),
    Case("NOD-W-0009", status_findings, three_nodes, set_on_pve02("truncates_output", True)),
    Case("NOD-W-0010", status_findings, three_nodes, kill_all_nodes),
    Case("NOD-E-0011", status_findings, three_nodes, set_on_pve02("hostname", "pve07")),
    Case("NOD-E-0012", status_findings, three_nodes, sshd_and_corosync_stopped),
    Case("NOD-W-0013", status_findings, three_nodes, set_on_pve02("uid", 1000)),
    Case(
        "NOD-W-0014",
        check_findings,
        three_nodes,
        pve02_answers("host-key", "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n"),
    ),
    Case("NOD-W-0015", status_findings, three_nodes, overloaded),
    Case("NOD-I-0016", check_findings_after_boot, three_nodes, lose_power),
    Case("NOD-W-0020", status_findings_with_internal_error, three_nodes, set_on_pve02("truncates_output", True)),
    Case(
        "NOD-W-0021",
        check_findings,
        three_nodes,
        lambda world: world.transfer_networks.update(migration="10.99.0.0/24"),
    ),
    Case("QUO-E-0001", status_findings, three_nodes, kill_pve02_and_pve03),
    Case("QUO-E-0002", status_findings, three_nodes, set_on_pve02("partition", 1)),
    Case("QUO-W-0003", status_findings, three_nodes, lower_expected_votes),
    Case("QUO-W-0004", status_findings, three_nodes, outdated_ring_id),
    Case("QUO-W-0005", status_findings, three_nodes, just_booted),
    Case("QUO-E-0006", status_findings, three_nodes, split_brain),
    Case("QDV-W-0001", status_findings, two_nodes_with_qdevice, set_qdevice(states={"pve02": "Connecting"})),
    Case("QDV-W-0002", status_findings, two_nodes_with_qdevice, set_qdevice(states={"pve02": "stopped"})),
    Case("QDV-W-0003", status_findings, two_nodes_with_qdevice, set_qdevice(voteless={"pve02"})),
    Case("COR-E-0001", status_findings, three_nodes, set_on_pve02("corosync", "stopped")),
    Case("COR-E-0002", status_findings, three_nodes, set_on_pve02("corosync", "frozen")),
    Case("LNK-W-0001", status_findings, three_nodes, lambda world: world.cut.add(("pve02", 1))),
    Case(
        "LNK-W-0002",
        check_findings,
        three_nodes,
        pve02_answers("corosync-log", "[KNET  ] link: host: 1 link: 0 is down\n"),
    ),
    Case("LNK-W-0003", check_findings, three_nodes, knet_statistics(9000, 1397)),
    Case("LNK-W-0004", check_findings, three_nodes, knet_statistics(300, 469)),
    Case("LNK-W-0005", check_findings, three_nodes, pve02_answers("corosync-log", "[TOTEM ] Retransmit List: 1f 20\n")),
    Case("CFG-E-0001", status_findings, three_nodes, set_on_pve02("config_version", 2)),
    Case("CFG-W-0002", status_findings, three_nodes, config_not_reloaded),
    Case("CFG-W-0003", status_findings, three_nodes, set_on_pve02("record_version", 4)),
    Case("CFG-E-0004", status_findings, three_nodes, config_of_another_cluster),
    Case("CFG-W-0005", status_findings, three_nodes, lambda world: world.listed.remove("pve03")),
    Case("CFG-W-0006", status_findings, three_nodes, shorten_nodelist),
    Case(
        "CFG-E-0007",
        check_findings,
        three_nodes,
        pve02_answers("conf-test", "", 8, "parser error: Missing closing brace"),
    ),
    Case("CFG-E-0008", check_findings, three_nodes, pve02_answers("authkey", "b" * 64 + "  /etc/corosync/authkey\n")),
    Case("CFG-E-0009", status_findings, three_nodes, boot_removed_node),
    Case("CFG-W-0010", status_findings, three_nodes, lambda world: world.removed_nodes.append("pve04")),
    Case("CLU-W-0001", status_findings, three_nodes, set_on_pve02("corosync", "absent")),
    Case("CLU-E-0002", status_findings, with_guests_on_pve02, reinstall),
    Case("CLU-E-0003", status_findings, with_guests_on_pve02, separate),
    Case("PMX-E-0001", status_findings, three_nodes, set_on_pve02("pmxcfs", "stopped")),
    Case("PMX-E-0002", status_findings, three_nodes, set_on_pve02("pmxcfs", "hung")),
    Case("PMX-W-0003", status_findings, three_nodes, set_on_pve02("pmxcfs", "read-only")),
    Case("PMX-W-0004", status_findings, three_nodes, lambda world: world.pmxcfs_disconnected.add("pve02")),
    Case("PMX-E-0005", compare_findings, three_nodes, diverged_databases(20, 30)),
    Case("PMX-W-0006", compare_findings, three_nodes, diverged_databases(30, 20)),
    Case("CLK-W-0001", status_findings, three_nodes, set_on_pve02("clock", 4.0)),
    Case("CLK-W-0002", check_findings, three_nodes, pve02_answers("ntp", "no\n")),
    Case("VER-W-0001", status_findings, three_nodes, set_on_pve02("version", "9.1.2")),
    Case("VER-I-0003", check_findings, three_nodes, set_on_pve02("version", "8.4.14")),
    Case("VER-I-0004", check_findings, three_nodes, set_on_pve02("version", "10.0.1")),
    Case(
        "VER-W-0002",
        check_findings,
        three_nodes,
        pve02_answers("corosync-version", "Corosync Cluster Engine, version '3.1.7'\n"),
    ),
    Case("NAM-W-0001", check_findings, three_nodes, pve02_answers("names", "pve02 127.0.1.1 10.77.0.2\n")),
    Case("NAM-W-0002", check_findings, three_nodes, pve02_answers("names", "pve02 10.77.0.2\npve01 192.0.2.9\n")),
    Case("RUN-W-0001", open_run_findings, three_nodes, open_run(7200)),
    Case("RUN-I-0002", open_run_findings, three_nodes, open_run(3)),
    Case("RUN-W-0003", open_run_findings, three_nodes, open_run(7200, header="")),
    Case("RUN-W-0004", runbook_alert_findings, three_nodes, set_on_pve02("truncates_output", True)),
    Case(
        "PRE-I-0001",
        check_findings,
        three_nodes,
        pve02_answers("key-files", ".ssh/authorized_keys .ssh/authorized_keys2\n"),
    ),
    Case("ARC-W-0001", check_findings, two_nodes_with_qdevice, remove_qdevice),
    Case("ARC-W-0002", check_findings, four_nodes_with_qdevice, remove_qdevice),
    Case("ARC-W-0003", check_findings, three_nodes, lambda world: setattr(world, "links", 1)),
    Case("ARC-W-0004", check_findings, three_nodes, set_qdevice()),
    Case("ARC-I-0005", check_findings, lambda: World(32), add_33rd_node),
    Case("ARC-W-0006", check_findings, three_nodes, slow_timers),
    Case("ARC-I-0007", link_check_findings, with_bridges, lambda world: set_link_interfaces(world, "vmbr0", "vmbr1")),
    Case("OUT-E-0001", status_findings, three_nodes, pve02_answers("quorum", "Quorum-Informationen\n")),
    Case("OUT-W-0002", status_findings, three_nodes, pve02_answers("pveversion", "", 1, "boom")),
    Case(
        "OUT-W-0003", incomplete_recording_findings, three_nodes, lambda world: setattr(world, "not_kept", ("members",))
    ),
)
