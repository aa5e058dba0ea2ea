"""``node.install`` and ``node.uninstall``: inspect, plan, confirm, then change each node completely or not at all.

These commands are not runs: they need neither quorum nor the other nodes, and write no run journal. Repeating a command
completes the remaining work.

``node.install`` also copies the alert settings, the waivers and the objectives. A workstation without alerts.toml
removes none of them: a node keeps each item that this workstation does not have. The names of the standbys always
follow hosts.toml.
"""

from __future__ import annotations

import hashlib
import json
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.cli.consent import require_consent
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.known_standbys import known_standbys
from pvefleet.cli.objectives import objectives_of
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.core.formatting import count
from pvefleet.core.node import CommandResult, Node
from pvefleet.core.remote_files import run_script
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.alerts import (
    ALERTS_DIRECTORY,
    CHANNELS_FILE,
    METRICS_LINK,
    OBJECTIVES_FILE,
    REMOVE_METRICS,
    SETTINGS_FILE,
    STANDBYS_FILE,
    WAIVERS_FILE,
    Channel,
)
from pvefleet.facts.agent.black_box import KEY_COMMENT_PREFIX
from pvefleet.facts.agent.guard import DIRECTORY as GUARD_DIRECTORY
from pvefleet.features.access.prepare import local_key
from pvefleet.features.access.prepare.report import PrepareState
from pvefleet.features.agent import installation, single_file
from pvefleet.features.agent.alerts.settings import AlertSettings, serialize_settings
from pvefleet.features.agent.alerts.settings_file import FILE_NAME, read_settings_file
from pvefleet.features.agent.record_command import failure_reason, record_black_boxes, run_on_nodes
from pvefleet.features.agent.report import AgentReport, AgentRow, AgentState
from pvefleet.features.status.waivers_command import load_waivers
from pvefleet.transport.environment import expand_path
from pvefleet.transport.toml_file import toml_text

_SECONDS = 30.0
_COPY_SECONDS = 300.0
_PYTHON = (3, 11)

InstallState = Mapping[str, str]
"""The output of :data:`installation.INSPECT` for one node, keyed by the first word of each line."""

# printf is built into the shell, so the content is never an argument of a process.
_PUT = """\
set -eu
umask 077
put() {
  printf %s "$2" | cat >"$1.new" && sync "$1.new" && mv -T "$1.new" "$1" || { rm -f "$1.new"; exit 1; }
}
"""


def install(fleet: Fleet, *, file: str, plan: bool, yes: bool) -> AgentReport:
    """Install the single file, the timer, the root keys and the configuration on the targets; write the black boxes."""
    bundle = single_file.read(expand_path(file)) if file else b""
    configuration = read_configuration(fleet, plan=plan)
    installations = _inspect_nodes(fleet)
    others_alert = any("alerts" in found for found in installations.values())
    configured = {
        name: "; ".join(
            filter(
                None,
                (
                    _describe_guard(configuration, found),
                    describe_configuration(configuration, found.get("alerts", ""), others_alert=others_alert),
                ),
            )
        )
        for name, found in installations.items()
    }

    def with_configuration(row: AgentRow) -> AgentRow:
        applies = configured[row.node] and row.state in (AgentState.WOULD, AgentState.DONE)
        return replace(row, note=f"{row.note}; {configured[row.node]}") if applies else row

    rows = tuple(with_configuration(_plan_install(entry.name, installations[entry.name])) for entry in fleet.targets)
    report = AgentReport(fleet.cluster, "install the agent", rows)
    task = TaskCall("node.install --file", file) if file else TaskCall("node.install")
    if not (names := _confirm_nodes(fleet, report, plan=plan, yes=yes)):
        return _with_results(report, (), task)
    keys = {
        entry.name: f"{installations[entry.name]['key']} {KEY_COMMENT_PREFIX}{entry.pve_name}"
        for entry in fleet.entries
        if "key" in installations[entry.name]
    }
    program = bundle or single_file.build_from_running_program()
    work = partial(_install, fleet, program, configuration, keys, installations)
    done = tuple(map(with_configuration, run_on_nodes(fleet, names, work, _COPY_SECONDS + 6 * _SECONDS)))
    if installed := {row.node for row in done if row.state is AgentState.DONE}:
        done += tuple(
            row for row in record_black_boxes(fleet).nodes if row.state is AgentState.FAILED and row.node in installed
        )
    report = _with_results(report, done, task)
    if configuration.alerts and configuration.alerts.channels and not report.next_command:
        return replace(report, next_command=TaskCall("node.test-alert", *fleet.selected_node_names))
    return report


def uninstall(fleet: Fleet, *, plan: bool, yes: bool) -> AgentReport:
    """Remove everything that ``node.install`` put on the targets, and their black boxes."""
    installations = _inspect_nodes(fleet)
    rows = tuple(_plan_removal(entry.name, installations[entry.name]) for entry in fleet.targets)
    report = AgentReport(fleet.cluster, "remove the agent", rows)
    names = _confirm_nodes(fleet, report, plan=plan, yes=yes)
    removed = run_on_nodes(fleet, names, _remove, _SECONDS) if names else ()
    return _with_results(report, removed, TaskCall("node.uninstall"))


def _inspect_nodes(fleet: Fleet) -> dict[str, InstallState]:
    def inspect(node: Node) -> InstallState:
        result = run_script(node, installation.INSPECT, timeout=_SECONDS)
        return dict(line.partition(" ")[::2] for line in result.text.splitlines())

    outcomes = fleet.fan_out(inspect, nodes=fleet.nodes, seconds=_SECONDS)
    return {
        outcome.node: {"refused": str(outcome.error)} if outcome.value is None else outcome.value
        for outcome in outcomes
    }


def _plan_install(name: str, found: InstallState) -> AgentRow:
    python = tuple(map(int, found.get("python", "").split()))
    if "refused" in found:
        refusal = found["refused"]
    elif not python:
        refusal = f"python3 is not installed. Run on {name}: apt install python3"
    elif python < _PYTHON:
        refusal = f"{name} has Python {python[0]}.{python[1]}, but pvefleet requires 3.11 (Proxmox VE 8) or newer"
    elif "key" not in found:
        refusal = f"root has no SSH key. Run on {name}: pvecm updatecerts"
    else:
        replacing = f" (replacing version {found['version']})" if "version" in found else ""
        keys = f"the root SSH keys of the cluster nodes in {local_key.KEYS_DIR}"
        note = f"install {installation.PROGRAM}{replacing}, the black box timer, and {keys}"
        return AgentRow(name, AgentState.WOULD, note)
    return AgentRow(name, AgentState.REFUSED, refusal)


def _plan_removal(name: str, found: InstallState) -> AgentRow:
    if "refused" in found:
        return AgentRow(name, AgentState.REFUSED, found["refused"])
    if "traces" not in found:
        return AgentRow(name, AgentState.ALREADY, "the agent is not installed")
    note = f"remove {installation.PROGRAM}, the black box and its timer, and the SSH keys that the agent added"
    note += "; switch alerts off" if "alerts" in found else ""
    return AgentRow(name, AgentState.WOULD, note + _describe_release(found))


def _describe_guard(configuration: AgentConfiguration, found: InstallState) -> str:
    if configuration.guard or (configuration.guard is None and "guard" not in found):
        return (
            "guard: after a node failure, it holds and renames the ZFS disks that replication would overwrite, and "
            "ends the imports of a dead sender"
        )
    return "guard: off" + _describe_release(found)


def _describe_release(found: InstallState) -> str:
    if not (vmids := found.get("holds", "").split()):
        return ""
    return f"; release the held disks of guest {', '.join(vmids)}, so that replication can overwrite their data"


def _confirm_nodes(fleet: Fleet, report: AgentReport, *, plan: bool, yes: bool) -> list[str]:
    """Ask for confirmation and return the nodes to change. With *plan*, return no nodes."""
    names = [] if plan else [row.node for row in report.nodes if row.state is AgentState.WOULD]
    if names:
        present_plan(report, view_of)
        require_consent(f"{report.summary.capitalize()} on {', '.join(names)}?", yes=yes, environment=fleet.environment)
    return names


def _with_results(plan: AgentReport, results: Sequence[AgentRow], task: TaskCall) -> AgentReport:
    rows = tuple({row.node: row for row in (*plan.nodes, *results)}.values())
    remaining = [row.node for row in rows if row.state not in (AgentState.DONE, AgentState.ALREADY)]
    return replace(plan, nodes=rows, next_command=task.plus(*remaining) if remaining else "")


def _install(
    fleet: Fleet,
    program: bytes,
    configuration: AgentConfiguration,
    keys: Mapping[str, str],
    found: Mapping[str, InstallState],
    node: Node,
) -> AgentRow:
    argv = ("/bin/sh", "-c", installation.STAGE, "pvefleet-install", hashlib.sha256(program).hexdigest())
    staged = node.run(argv, timeout=_COPY_SECONDS, stdin=program)
    if staged.exit:
        return AgentRow(node.name, AgentState.REFUSED, f"nothing was installed: {failure_reason(staged)}")
    entry = next(entry for entry in fleet.entries if entry.name == node.name)
    failure = _prepare_local_keys(node, keys[node.name], partial(fleet.connect_again, entry))
    arguments = (str(fleet.targets.index(entry)), *keys.values())
    if not failure and (committed := run_script(node, installation.COMMIT, *arguments, timeout=_SECONDS)).exit:
        failure = failure_reason(committed)
    if not failure and (copied := copy_configuration(node, configuration, timeout=_SECONDS)).exit:
        note = f"installed the agent, but cannot write its configuration: {failure_reason(copied)}"
        return AgentRow(node.name, AgentState.FAILED, note)
    if not failure:
        return AgentRow(
            node.name, AgentState.DONE, f"installed version {staged.text.strip()} as {installation.PROGRAM}"
        )
    run_script(node, installation.DISCARD if "traces" in found[node.name] else installation.REMOVE, timeout=_SECONDS)
    return AgentRow(node.name, AgentState.FAILED, f"cannot install the agent: {failure}")


def _prepare_local_keys(node: Node, key: str, login_again: Callable[[], Node]) -> str:
    """Prepare *node* as ``node.prepare`` does. Return the reason for a failure, or an empty string."""
    files = local_key.read_login_files(node, user="root", key=key)
    row = local_key.prepare(node, files, user="root", key=key, login_again=login_again)
    return "" if row.state in (PrepareState.PREPARED, PrepareState.ALREADY) else row.note


def _remove(node: Node) -> AgentRow:
    result = run_script(node, installation.REMOVE, timeout=_SECONDS)
    if result.exit:
        return AgentRow(node.name, AgentState.FAILED, failure_reason(result))
    return AgentRow(node.name, AgentState.DONE, "removed the agent")


@dataclass(frozen=True, slots=True)
class AgentConfiguration:
    """What ``node.install`` copies. The nodes keep their own version of an item that is None."""

    alerts: AlertSettings | None = None
    waivers: str | None = field(default=None, repr=False)
    waiver_count: int = 0
    objectives: Mapping[str, float | str] | None = None
    standbys: tuple[str, ...] | None = None
    guard: bool | None = None


def read_configuration(fleet: Fleet, *, plan: bool) -> AgentConfiguration:
    """Read the files next to hosts.toml and fetch the secrets. Raise UsageError if a file is invalid."""
    if fleet.inventory is None:
        return AgentConfiguration()
    directory, clusters = fleet.inventory.path.parent, tuple(cluster.name for cluster in fleet.inventory.clusters)
    alerts = read_settings_file(directory / FILE_NAME, fleet.cluster, clusters, fleet.environment, plan=plan)
    waivers_file = directory / "waivers.toml"
    waivers = load_waivers(waivers_file, required=False)
    text = toml_text(waivers_file) if waivers_file.exists() else "" if alerts else None
    objectives = objectives_of(fleet.policy)
    return AgentConfiguration(
        alerts,
        text,
        len(waivers),
        objectives if objectives or alerts else None,
        known_standbys(fleet),
        fleet.policy.guard,
    )


def describe_configuration(configuration: AgentConfiguration, installed: str, *, others_alert: bool) -> str:
    """Describe the state after the copy, for a node that now has the *installed* channels. The text may be empty."""
    alerts, parts = configuration.alerts, []
    if alerts and alerts.channels:
        parts.append(f"alerts: {', '.join(alerts.channels)}")
        parts += [f"switched off: {name}" for name in installed.split() if name not in alerts.channels]
    elif alerts:
        parts.append("alerts: switched off")
    elif installed:
        parts.append(f"alerts: unchanged ({', '.join(installed.split())})")
    elif others_alert:
        parts.append(f"alerts: none, unlike other nodes, because {FILE_NAME} is not on this host")
    if configuration.waiver_count:
        parts.append(count(configuration.waiver_count, "waiver"))
    if configuration.objectives:
        parts.append(f"objectives: {', '.join(configuration.objectives)}")
    if configuration.standbys:
        parts.append(f"standbys: {', '.join(configuration.standbys)}")
    return "; ".join(parts)


def copy_configuration(node: Node, configuration: AgentConfiguration, *, timeout: float) -> CommandResult:
    """Write the configuration on *node*. The secrets travel on standard input."""
    lines = [_PUT]
    if configuration.guard is not None:
        lines.append(f"rm -f {GUARD_DIRECTORY}/off" if configuration.guard else installation.STOP_GUARD)
    if configuration.waivers is not None:
        lines.append(_put(WAIVERS_FILE, configuration.waivers))
    if configuration.objectives is not None:
        lines.append(_put(OBJECTIVES_FILE, json.dumps(configuration.objectives) + "\n"))
    if configuration.standbys is not None:
        names = " ".join(configuration.standbys)
        lines.append(_put(STANDBYS_FILE, f"{names}\n") if names else f"rm -f {STANDBYS_FILE}")
    if (alerts := configuration.alerts) and alerts.channels:
        settings = serialize_settings(alerts).decode()
        history = " ".join(f"{ALERTS_DIRECTORY}/{name}.{suffix}" for name in Channel for suffix in ("status", "retry"))
        lines += [
            f"mkdir -p {ALERTS_DIRECTORY}",
            # Earlier deliveries prove nothing about new settings.
            f"printf %s {shlex.quote(settings)} | cmp -s - {SETTINGS_FILE} || rm -f {history}",
            f'[ "$(readlink {METRICS_LINK})" = {shlex.quote(alerts.prometheus_file)} ] || {REMOVE_METRICS}',
            *(f"rm -rf {ALERTS_DIRECTORY}/{name}" for name in Channel if name not in alerts.channels),
            _put(SETTINGS_FILE, settings),
            _put(CHANNELS_FILE, " ".join(alerts.channels) + "\n"),
        ]
        if alerts.prometheus_file:
            lines.append(f"ln -sfT {shlex.quote(alerts.prometheus_file)} {METRICS_LINK}")
    elif alerts:
        lines += [REMOVE_METRICS, f"rm -rf {ALERTS_DIRECTORY}"]
    return run_script(node, "\n".join(lines) + "\n", timeout=timeout)


def _put(path: str, text: str) -> str:
    return f"put {path} {shlex.quote(text)}"
