"""Time commands alternately on an open pvefleet connection and on an OpenSSH master connection, and print JSON."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pvefleet.core.node import Node
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.node_selection import select_nodes
from pvefleet.transport.ssh.connect import ssh_nodes
from pvefleet.transport.ssh.remote_command import prepare_command

_BYTES = 100_000_000
_TIMEOUT = 60.0


def main() -> None:
    """Run the measurement that the JSON configuration in the first argument describes."""
    config = json.loads(sys.argv[1])
    inventory = load_inventory(Path(config["hosts"]))
    (node,) = ssh_nodes(select_nodes(inventory, [config["node"]]), inventory, passphrase=lambda _path: None)
    subprocess.run(config["master"], check=True, timeout=_TIMEOUT, stdin=subprocess.DEVNULL)
    try:
        print(json.dumps(_times(node, config)))
    finally:
        subprocess.run(config["end"], check=False, timeout=_TIMEOUT, capture_output=True)
        node.close()


def _times(node: Node, config: dict[str, Any]) -> dict[str, list[float]]:
    line = prepare_command(("true",), _TIMEOUT).line
    output = ("head", "-c", str(_BYTES), "/dev/zero")
    ssh_argv = config["through"]
    trips: dict[str, Callable[[], int]] = {
        "pvefleet": lambda: len(node.run(("true",), timeout=_TIMEOUT).stdout),
        "wrapped": lambda: _ssh(ssh_argv, line),
        "master": lambda: _ssh(ssh_argv, "true"),
    }
    outputs: dict[str, Callable[[], int]] = {
        "pvefleet_output": lambda: len(node.run(output, timeout=_TIMEOUT).stdout),
        "master_output": lambda: _ssh(ssh_argv, " ".join(output)),
    }
    return _time_alternately(trips, config["trips"], expected=0) | _time_alternately(
        outputs, config["outputs"], expected=_BYTES
    )


def _ssh(ssh_argv: list[str], line: str) -> int:
    result = subprocess.run(
        [*ssh_argv, line], check=True, timeout=_TIMEOUT, stdin=subprocess.DEVNULL, capture_output=True
    )
    return len(result.stdout)


def _time_alternately(calls: dict[str, Callable[[], int]], rounds: int, *, expected: int) -> dict[str, list[float]]:
    durations: dict[str, list[float]] = {name: [] for name in calls}
    for number in range(rounds + 1):
        for name, call in calls.items():
            began = time.perf_counter()
            length = call()
            seconds = time.perf_counter() - began
            if length != expected:
                raise SystemExit(f"{name}: {length} bytes instead of {expected}")
            if number:
                durations[name].append(seconds)
    return durations


main()
