"""``node.prepare``: inspect, plan, confirm, then prepare the nodes one at a time."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from pvefleet.cli.consent import require_consent
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.registry import view_of
from pvefleet.cli.views.present import present_plan
from pvefleet.core.errors import TimedOut, UsageError
from pvefleet.core.inventory import NodeEntry
from pvefleet.features.access.prepare import local_key
from pvefleet.features.access.prepare.local_key import LoginFiles, key_label
from pvefleet.features.access.prepare.report import PrepareReport, PrepareRow, PrepareState
from pvefleet.transport.environment import expand_path

_INSPECT_TIMEOUT = 20.0
_MAX_KEY_BYTES = 1_000_000
_STOPS = frozenset({PrepareState.REVERTED, PrepareState.NEEDS_HANDS})


def prepare(fleet: Fleet, *, key_file: str, plan: bool, yes: bool) -> PrepareReport:
    """Install the operator's key on the targets, one at a time. The first failure stops the remaining nodes.

    Without a *key_file*, use the ``.pub`` file of the identity in hosts.toml.
    """
    keys = {
        entry.name: _public_key(entry, key_file, on_node=bool(fleet.origin_node or fleet.here))
        for entry in fleet.targets
    }
    label = ", ".join(sorted({key_label(key) for key in keys.values()}))
    current_settings = _inspect_nodes(fleet, keys)
    plans = tuple(local_key.plan_row(settings) for settings in current_settings)
    report = PrepareReport(fleet.cluster, label, plans, planned=True)
    changes = [row.node for row in plans if row.state is PrepareState.WOULD]
    if plan or not changes:
        return report
    present_plan(report, view_of)
    question = f"Change the sshd configuration on {', '.join(changes)} in cluster {fleet.cluster}?"
    require_consent(question, yes=yes, environment=fleet.environment)
    rows: list[PrepareRow] = []
    for entry, node, settings in zip(fleet.targets, fleet.target_nodes(), current_settings, strict=True):
        if any(row.state in _STOPS for row in rows):
            rows.append(PrepareRow(entry.name, PrepareState.NOT_TRIED, "an earlier node failed"))
            continue
        login_again = partial(fleet.connect_again, entry)
        rows.append(local_key.prepare(node, settings, user=entry.user, key=keys[entry.name], login_again=login_again))
    return PrepareReport(fleet.cluster, label, tuple(rows), planned=False)


def _inspect_nodes(fleet: Fleet, keys: dict[str, str]) -> tuple[LoginFiles, ...]:
    users = {entry.name: entry.user for entry in fleet.targets}
    outcomes = fleet.fan_out(
        lambda node: local_key.read_login_files(node, user=users[node.name], key=keys[node.name]),
        nodes=fleet.target_nodes(),
        seconds=_INSPECT_TIMEOUT,
    )
    settings = []
    for outcome in outcomes:
        error = outcome.error or TimedOut(outcome.node, "reading the sshd settings timed out", seconds=outcome.seconds)
        settings.append(outcome.value or LoginFiles(outcome.node, (), has_key=False, refusal=error.message))
    return tuple(settings)


def _public_key(entry: NodeEntry, key_file: str, *, on_node: bool = False) -> str:
    if not (key_file or entry.identity or on_node):
        from pvefleet.transport.ssh.identity import default_public_keys

        if len(keys := {" ".join(key.split()[:2]) for key in default_public_keys()}) == 1:
            return keys.pop()
    path = expand_path(key_file) if key_file else _public_key_path(entry)
    try:
        with path.open("rb") as file:
            text = file.read(_MAX_KEY_BYTES).decode("utf-8", "replace")
    except OSError as error:
        raise UsageError(
            f"cannot read the public key {path}: {error.strerror}", hint="specify a public key with --key FILE.pub"
        ) from error
    lines = [line.strip() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    if len(lines) != 1 or len(lines[0].split()) < 2 or "PRIVATE" in lines[0]:
        raise UsageError(f"{path} must contain exactly one SSH public key")
    return lines[0]


def _public_key_path(entry: NodeEntry) -> Path:
    if entry.identity is None:
        hint = "specify a public key with --key FILE.pub"
        raise UsageError(f'no public key to install: hosts.toml sets no "identity" for {entry.name}', hint=hint)
    return entry.identity.with_name(entry.identity.name + ".pub")
