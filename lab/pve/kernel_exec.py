"""Run a command under a node's own kernel. This client runs next to User-Mode Linux, in the node's namespaces."""

from __future__ import annotations

from .storage_vm import client

_ADDRESS = "10.0.2.15"


def main(argv: list[str]) -> int:
    """Run *argv* with this process's standard streams, and return its exit status."""
    return client.run(argv, client.print_output, client.print_error, pass_stdin=True, address=_ADDRESS)
