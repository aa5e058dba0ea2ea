"""Open a node's BMC as configured in hosts.toml, fetch its password, and switch the node's power with a log entry."""

from __future__ import annotations

import stat
from contextlib import suppress
from functools import cache
from pathlib import Path

from pvefleet.cli.evidence.power import PowerCut
from pvefleet.cli.evidence.power_off import switch_and_verify
from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import native_step
from pvefleet.core.bmc import Bmc, Power
from pvefleet.core.errors import InventoryError, LocalFailure, NodeError, UsageError
from pvefleet.core.inventory import NodeEntry, PasswordSource
from pvefleet.core.node import Node
from pvefleet.model.cluster import Cluster
from pvefleet.transport.environment import Environment

_LOG_TIMEOUT = 5.0
_COMMAND_SECONDS = 60.0
"""The timeout of a password command, which may itself have to prompt for a passphrase."""


def bmc_of(fleet: Fleet, entry: NodeEntry) -> Bmc | None:
    """Return a node's BMC, or None if hosts.toml has none. The connection and the password are obtained lazily."""
    if entry.bmc is None:
        return None
    from pvefleet.transport.bmc import open_bmc

    source, environment = entry.bmc.password, fleet.environment
    return open_bmc(
        entry.name,
        entry.bmc,
        password=lambda: fetch_password(entry.name, source, environment),
        clock=environment.monotonic,
        path=environment.variables.get("PATH", "/usr/bin:/bin"),
    )


def require_bmc(fleet: Fleet, entry: NodeEntry) -> Bmc:
    """Return a node's BMC. Raise UsageError if hosts.toml has none."""
    if (bmc := bmc_of(fleet, entry)) is not None:
        return bmc
    hint = f"add a [clusters.{entry.cluster}.nodes.{entry.name}.bmc] table with type, address, user and password"
    raise UsageError(f"no BMC is configured for {entry.name} in hosts.toml", hint=hint)


def other_node_names(fleet: Fleet, entry: NodeEntry) -> frozenset[str]:
    """Return the host names of all other nodes in hosts.toml, including those of other clusters."""
    entries = (*fleet.entries, *(fleet.inventory.nodes if fleet.inventory else ()))
    return frozenset(other.pve_name for other in entries if other.name != entry.name)


def switch_power(
    fleet: Fleet, entry: NodeEntry, bmc: Bmc, cluster: Cluster, wanted: Power, *, log_suffix: str = ""
) -> PowerCut:
    """Power a node on or off, verify that, and log both on its peers. The caller has the operator's consent."""
    action = f"powering {wanted.value} {entry.pve_name}"
    log_power_action(fleet, cluster, entry.name, f"{action} through its BMC{log_suffix}")
    result = switch_and_verify(bmc, wanted, clock=fleet.environment.monotonic, pause=fleet.environment.pause)
    log_power_action(fleet, cluster, entry.name, f"{action}: {result.outcome.value}")
    return result


def log_power_action(fleet: Fleet, cluster: Cluster, node: str, text: str) -> None:
    """Log *text* on every responding node except *node*, or on this host if there is no such node.

    A failure to log is ignored.
    """
    operator = f"{fleet.environment.user()}@{fleet.environment.hostname()}"
    argv = ("logger", "-t", "pvefleet", "--", f"{text} (node.power, {operator})")
    peers = {peer.name for peer in cluster.responding_nodes} - {node}

    def log(other: Node) -> None:
        other.run(argv, timeout=_LOG_TIMEOUT)

    if peers:
        with suppress(LocalFailure):
            fleet.fan_out(log, nodes=[peer for peer in fleet.nodes if peer.name in peers], seconds=_LOG_TIMEOUT)
        return
    from pvefleet.transport.local import LocalNode

    with suppress(NodeError, LocalFailure):
        log(LocalNode("this workstation", dict(fleet.environment.variables)))


def fetch_password(node: str, source: PasswordSource, environment: Environment) -> str:
    """Return the password of a node's BMC from the source that hosts.toml names."""
    description = f"the BMC password of {node}"
    if source.kind != "prompt":
        return fetch_secret(description, source, environment)
    if not environment.interactive:
        hint = "set another source in hosts.toml: password = { env = ... }, { file = ... } or { command = [...] }"
        raise UsageError(f"cannot prompt for {description}: there is no terminal", hint=hint)
    return _prompt_password(node)


def fetch_secret(description: str, source: PasswordSource, environment: Environment) -> str:
    """Return a secret from a variable, a file or a command. *description* names the secret in error messages."""
    if source.kind == "env":
        password = environment.variables.get(source.value[0], "")
        if not password:
            raise UsageError(f"cannot read {description}: environment variable {source.value[0]} is not set")
        return password
    if source.kind == "file":
        return _from_file(description, Path(source.value[0]))
    return _from_command(description, source.value, environment)


@cache
def _prompt_password(node: str) -> str:
    """Prompt for a BMC password, at most once per node and command."""
    from pvefleet.cli.views.prompt import ask_secret

    return ask_secret(f"BMC password for {node}: ")


def _from_file(description: str, path: Path) -> str:
    try:
        with path.open(encoding="utf-8-sig") as file:
            if stat.S_IMODE(path.stat().st_mode) & 0o077:
                raise InventoryError(
                    f"other users can read {description} in {path}",
                    hint=native_step("run", f"chmod 600 {path}", node=""),
                )
            line = file.readline().rstrip("\r\n")
    except (OSError, UnicodeDecodeError) as error:
        raise UsageError(f"cannot read {description}: {error}") from error
    if not line:
        raise UsageError(f"cannot read {description}: the first line of {path} is empty")
    return line


def _from_command(description: str, argv: tuple[str, ...], environment: Environment) -> str:
    from pvefleet.transport.local import LocalNode

    try:
        result = LocalNode("this workstation", dict(environment.variables)).run(argv, timeout=_COMMAND_SECONDS)
    except NodeError as error:
        raise UsageError(f"cannot read {description}: {argv[0]} did not finish") from error
    line = result.text.partition("\n")[0].rstrip("\r")
    if result.exit != 0 or not line:
        # Do not quote the standard output, which may contain the password.
        error_lines = result.error_text.strip().splitlines()
        problem = f"exited with code {result.exit}" if result.exit else "printed no password"
        raise UsageError(
            f"cannot read {description}: {argv[0]} {problem}" + (f": {error_lines[-1]}" if error_lines else "")
        )
    return line
