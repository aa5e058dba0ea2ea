"""``cluster.discover``: find a cluster's nodes, show and write the resulting hosts.toml, then report the status."""

from __future__ import annotations

import difflib
from contextlib import closing
from dataclasses import replace
from functools import cache, partial
from importlib.util import find_spec
from pathlib import Path

from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.cli.views.prompt import ask_passphrase
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.task_call import TaskCall
from pvefleet.features.access.discovery import inventory_plan as rules
from pvefleet.features.access.discovery.first_login_command import LoginOptions
from pvefleet.features.access.discovery.logins_command import Logins, open_cluster, pin_host_keys
from pvefleet.features.access.discovery.report import DiscoveryReport, DiscoveryState
from pvefleet.features.status.command import cluster_status
from pvefleet.transport.environment import Environment, expand_path
from pvefleet.transport.hosts_editing import HostsChange
from pvefleet.transport.hosts_file import HostsFile, read_hosts_file
from pvefleet.transport.paths import hosts_toml_to_write

_DIFF_CONTEXT = 2
"""The number of context lines in a diff."""


def discover(
    fleet: Fleet,
    address: str,
    *,
    user: str,
    identity: str,
    gateway: str,
    fingerprint: str,
    plan: bool,
    yes: bool,
    as_json: bool,
) -> DiscoveryReport:
    """Discover the cluster of the node at *address*, write hosts.toml after confirmation, and report the status."""
    if find_spec("paramiko") is None:
        hint = pvefleet_step("on a node, no hosts.toml is needed", TaskCall("cluster.status"))
        raise UsageError("cluster.discover is available only on a workstation", hint=hint)
    fleet = replace(fleet, passphrase=cache(partial(ask_passphrase, is_interactive=fleet.environment.interactive)))
    file = read_hosts_file(hosts_toml_to_write(fleet.environment))
    if not plan:
        file.require_writable()
    key = expand_path(identity).absolute() if identity else None
    logins = Logins(fleet, file.inventory, LoginOptions(user, key, gateway, fingerprint, yes))
    cluster, members = logins.find(address)
    rules.check_names_are_free(file.inventory, cluster, members)

    home = str(Path("~").expanduser())
    changes = [HostsChange(("gateways", entry.name), rules.gateway_table(entry, home)) for entry in logins.gateways]
    changes += rules.hosts_changes(file.inventory, cluster, members, home)
    text, inventory = file.with_changes(changes)
    if overrides := tuple(rules.node_overrides(inventory, cluster, members, home)):
        text, inventory = file.with_changes((*changes, *overrides))
    report = DiscoveryReport(
        cluster=cluster,
        path=str(file.path),
        state=DiscoveryState.WOULD if changes or logins.keys else DiscoveryState.SAME,
        nodes=tuple(rules.report_rows(file.inventory, cluster, members, changes)),
        lines=_lines_to_show(file, text),
    )
    if plan:
        return report
    if report.state is DiscoveryState.WOULD:
        if not as_json:
            present_plan(report, view_of)
        _consent(fleet.environment, file.path, yes=yes)
        # Pin the keys first: a key without a node is harmless, but a node without its key would be unreachable.
        pin_host_keys(inventory, logins.keys)
        if text != file.text:
            file.write(text)
        report = replace(report, state=DiscoveryState.WRITTEN)
    with closing(open_cluster(fleet, inventory, cluster)) as discovered_fleet:
        return replace(report, status=cluster_status(discovered_fleet))


def _lines_to_show(file: HostsFile, text: str) -> tuple[str, ...]:
    """Return the lines to show: the full text of a new file, or a diff for an existing file."""
    if not file.text.strip():
        return tuple(text.splitlines())
    lines = difflib.unified_diff(file.text.splitlines(), text.splitlines(), n=_DIFF_CONTEXT, lineterm="")
    return tuple(lines)[2:]


def _consent(environment: Environment, path: Path, *, yes: bool) -> None:
    if yes:
        return
    if not environment.interactive:
        hint = "pass --yes to write the file without confirmation"
        raise Refused(f"{path} was not written: there is no terminal to ask for confirmation", hint=hint)
    from pvefleet.cli.views.prompt import ask_yes

    if not ask_yes(f"Write {path}?"):
        raise Refused(f"canceled: {path} was not written")
