"""Start and stop the labs for the benchmarks, and count the SSH logins on their nodes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.commands import BenchError
from benchmarks.other_tools import short_temp_directory
from benchmarks.plan import Plan
from lab.client import Lab
from lab.errors import LabError
from lab.launch import free_block

_FIRST_BLOCK = 161
_ATTEMPTS = 2
_FEW_GUESTS = 6
_GUESTS = {16: 24}
"""The number of guests by lab size. One lab has more guests, to show that their number does not affect the results."""
_SSHD_CONFIG = "/etc/ssh/sshd_config.d/counting.conf"
_LOG = "/var/log/pvelab/ssh.log"
_BEGIN = f'echo "LogLevel VERBOSE" >{_SSHD_CONFIG} && systemctl restart ssh && : >{_LOG}'
_COUNT = f"grep -c 'Accepted publickey' {_LOG}; grep -c 'Starting session: command' {_LOG}; true"
_END = f"rm -f {_SSHD_CONFIG}; systemctl restart ssh"


@contextmanager
def running(nodes: int, plan: Plan, *, blank: bool = False) -> Iterator[tuple[Lab, Path]]:
    """Start a lab, yield it with a temporary directory that has a short path, and always stop the lab afterwards.

    Args:
        nodes: the number of nodes.
        plan: receives the progress messages.
        blank: start standalone nodes, without a cluster.

    Raises:
        BenchError: the lab failed to start.
    """
    with short_temp_directory() as name:
        directory = Path(name)
        lab = _start_lab(directory, nodes, plan, blank=blank)
        try:
            lab.settle()
            yield lab, directory
        except LabError as error:
            raise BenchError(f"the lab of {nodes} nodes: {error}") from error
        finally:
            lab.down()


def _start_lab(directory: Path, nodes: int, plan: Plan, *, blank: bool) -> Lab:
    """Start a lab, and retry on failure: a large cluster may not form while the workstation is busy."""
    failures: list[str] = []
    for attempt in range(1, _ATTEMPTS + 1):
        plan.report(f"starting a lab of {nodes} nodes" + (f", attempt {attempt}" if failures else ""))
        block, guests = free_block(_FIRST_BLOCK), _GUESTS.get(nodes, _FEW_GUESTS)
        try:
            return Lab.up(
                directory / f"lab{attempt}", nodes=nodes, guests=guests, block=block, ha=False, blank=blank, tied=True
            )
        except LabError as error:
            failures.append(str(error))
    raise BenchError(f"cannot start a lab of {nodes} nodes: {'; '.join(failures)}")


@contextmanager
def logins(lab: Lab) -> Iterator[Callable[[], list[tuple[int, int]]]]:
    """Make every node's sshd log its logins and commands.

    Yields:
        A function that returns each node's number of logins and commands since the context was entered.

    Raises:
        BenchError: the logging could not be set up or read on a node.
    """

    def on_all(text: str) -> list[bytes]:
        outputs = []
        for name in lab.names:
            status, out, err = lab.exec(name, ["/bin/sh", "-c", text])
            if status:
                raise BenchError(f"cannot count the logins on {name}: {err.decode(errors='replace').strip()}")
            outputs.append(out)
        return outputs

    def count() -> list[tuple[int, int]]:
        return [(int(accepted), int(started)) for accepted, started in (out.split() for out in on_all(_COUNT))]

    on_all(_BEGIN)
    lab.settle()
    on_all(f": >{_LOG}")
    try:
        yield count
    finally:
        on_all(_END)
